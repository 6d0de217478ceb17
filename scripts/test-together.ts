// Runs several test files in one process, one after the other.

import { flushCompileCache } from 'node:module'
import { type TestContext, before, describe } from 'node:test'
import { testClock } from './test-clock.ts'
import { recordUsage } from './test-cpu-time.ts'

const root = new URL('..', import.meta.url)
/** The time limit of the runner does not cover the loading of a suite. */
const LOAD_MS = 240_000

async function load(file: string): Promise<void> {
  const late = Promise.withResolvers<never>()
  const timer = setTimeout(
    () => late.reject(new Error(`${file} has not loaded within ${LOAD_MS} ms`)),
    LOAD_MS,
  )
  await Promise.race([import(new URL(file, root).href), late.promise]).finally(() => clearTimeout(timer))
}

/**
 * node:test keeps the function of each `t.after` until the process ends, and with it the stores that it has closed. Every
 * collection of garbage would then visit the stores of all earlier tests.
 */
function releaseHooksAfterUse(prototype: TestContext): void {
  const after = Reflect.get(prototype, 'after')
  prototype.after = function (hook, options) {
    // node:test recognizes a hook with a callback by its second parameter.
    if (hook === undefined || hook.length > 1) return after.call(this, hook, options)
    const runOnce = (t: TestContext): unknown => {
      const run = hook as (t: TestContext) => unknown
      hook = undefined
      return run(t)
    }
    return after.call(this, runOnce, options)
  }
}

/**
 * Each file is loaded within a suite of its own, when the one before has ended. So the hooks at its top level apply to it
 * alone, and it may start a server there.
 *
 * @param files paths from the root.
 */
export async function runTogether(files: readonly string[]): Promise<void> {
  before((t) => releaseHooksAfterUse(Object.getPrototypeOf(t) as TestContext))
  let running: string | undefined
  process.on('exit', () => {
    if (running === undefined) return
    console.error(`the process has ended during ${running}, and has not run the files after it`)
    process.exitCode ||= 1
  })
  for (const file of files) {
    running = file
    testClock?.catchUp()
    await describe(file, async () => {
      await load(file)
      // Child processes need the compiled sources before this one ends.
      flushCompileCache()
    })
    recordUsage(file)
  }
  running = undefined
}
