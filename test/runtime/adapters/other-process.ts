/** A second process of an application, which uses the built package as a client of the test's node. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { TestContext } from 'node:test'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd } from '../../support/node.ts'

/**
 * Runs `setup`, the body of an async function of `db`, in a CommonJS program; `db` is the promise of `connect()`. `setup` returns
 * a function, which the result calls with JSON.
 */
export async function otherProcess<Input, Output>(
  t: TestContext,
  dataDir: string,
  token: string,
  setup: string,
): Promise<(input: Input) => Promise<Output>> {
  const program = `
    const db = require('concord-kv').connect(process.argv[1], { token: process.env.TOKEN, timeoutMs: 60_000 })
    process.on('disconnect', () => process.exit())
    ;(async () => { ${setup} })().then(async (answer) => {
      await db
      process.on('message', async ({ id, input }) => process.send({ id, output: await answer(input) }))
      process.send({ id: 0 })
    })`
  const child = spawn(process.execPath, ['--input-type=commonjs', '-e', program, dataDir], {
    cwd: new URL('../../..', import.meta.url),
    env: cleanEnvironment({ TOKEN: token }),
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  })
  const exited = once(child, 'exit')
  atEnd(t, async () => {
    child.kill()
    await exited
  })
  const waiting = new Map<number, (output: Output) => void>()
  child.on('message', ({ id, output }: { id: number; output: Output }) => waiting.get(id)?.(output))
  const answerTo = (id: number): Promise<Output> =>
    Promise.race([
      new Promise<Output>((resolve) => waiting.set(id, resolve)),
      exited.then(([code]) => Promise.reject(new Error(`the other process has exited with ${code}`))),
    ])
  await answerTo(0)
  return (input) => {
    const id = waiting.size
    child.send({ id, input })
    return answerTo(id)
  }
}
