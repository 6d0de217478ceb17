// Runs the steps of a plan. A step that fails stops only the steps that cannot work without it.

import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import type { Plan, Step } from './plan.ts'

export interface Result {
  readonly step: Step
  readonly outcome: 'passed' | 'failed' | 'not run'
  /** The totals of the tests, the time that the step took, or the reason why it has not run. */
  readonly detail: string
}

/** The last line of test-reporter.ts. */
const TOTALS = /^\d+ passed, \d+ failed, .*$/gm

const running = new Set<ChildProcess>()
for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.on(signal, () => {
    for (const child of running) child.kill(signal)
    console.error('\nThe check was stopped before its end.')
    process.exit(128 + constants.signals[signal])
  })
}

/** @param isLive prints the output as it comes. Otherwise it is printed at the end, and only if the step fails. */
async function run(root: string, step: Step, isLive: boolean): Promise<Result> {
  if (isLive) console.log(`== ${step.name}`)
  const startedAtMs = performance.now()
  const child = spawn(process.execPath, step.args, { cwd: root, stdio: ['ignore', 'pipe', 'pipe'] })
  running.add(child)
  let output = ''
  const take = (text: string): void => {
    output += text
    if (isLive) process.stdout.write(text)
  }
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', take)
  child.on('error', (error) => take(`${error.message}\n`))
  const code = await new Promise<number | null>((resolve) => child.on('close', resolve))
  running.delete(child)
  if (code !== 0 && !isLive) console.log(`== ${step.name} failed\n${output}`)
  const seconds = `${((performance.now() - startedAtMs) / 1000).toFixed(1)} s`
  const totals = output.match(TOTALS)?.at(-1)
  // A runner that dies after its totals has failed, whatever these say.
  const isExplained = totals !== undefined && (code === 0 || !totals.includes(' 0 failed'))
  return { step, outcome: code === 0 ? 'passed' : 'failed', detail: isExplained ? totals : seconds }
}

const notRun = (steps: readonly Step[], detail: string): Result[] =>
  steps.map((step) => ({ step, outcome: 'not run', detail }))

/** Resolves to one result for each step of the plan. */
export async function runPlan(root: string, { install, build, codeChecks, tests }: Plan): Promise<Result[]> {
  async function runInSequence(steps: readonly Step[], isLive: boolean): Promise<Result[]> {
    const results: Result[] = []
    for (const step of steps) results.push(await run(root, step, isLive))
    return results
  }

  const builds = build === undefined ? [] : [build]
  const installed = await run(root, install, true)
  if (installed.outcome !== 'passed')
    return [installed, ...notRun([...builds, ...codeChecks, ...tests], 'the packages are missing')]
  // The compiler reads the declarations in dist/, so nothing may run beside the build.
  const built = await runInSequence(builds, true)
  const isBuilt = built.every(({ outcome }) => outcome === 'passed')
  if (codeChecks.length > 0)
    console.log(`== in the background: ${codeChecks.map(({ name }) => name).join(', ')}`)
  const [checked, tested] = await Promise.all([
    runInSequence(codeChecks, false),
    isBuilt ? runInSequence(tests, true) : notRun(tests, 'the build failed'),
  ])
  return [installed, ...built, ...checked, ...tested]
}
