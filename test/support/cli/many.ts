// A process that runs commands on request, and returns their output in messages.

import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { main } from '../../../runtime/cli/main.ts'
import { testClock } from '../../../scripts/test-clock.ts'

export interface Request {
  readonly args: readonly string[]
  readonly cwd: string
  readonly env: Readonly<Record<string, string>>
  readonly input: string | Uint8Array
}

export interface Response {
  readonly code: number
  readonly stdout: Uint8Array
  readonly stderr: string
}

process.stdout.setMaxListeners(0)
testClock?.stopTicking()

async function run({ args, cwd, env, input }: Request): Promise<Response> {
  const home = process.cwd()
  process.chdir(cwd)
  const before = { ...process.env }
  Object.assign(process.env, env)
  const stdin = Readable.from(input.length === 0 ? [] : [Buffer.from(input)])
  Object.defineProperty(process, 'stdin', { value: stdin, configurable: true })
  const out: Buffer[] = []
  const err: Buffer[] = []
  const capture =
    (into: Buffer[]) =>
    (chunk: string | Uint8Array): boolean => {
      into.push(Buffer.from(chunk))
      return true
    }
  process.stdout.write = capture(out)
  process.stderr.write = capture(err)
  try {
    const code = await main(args)
    // A handler that stays would take the signals that a test sends to a later command.
    assert.equal(process.listenerCount('SIGINT'), 0, `still handles signals: ${args.join(' ')}`)
    return { code, stdout: Buffer.concat(out), stderr: Buffer.concat(err).toString() }
  } finally {
    // Windows cannot delete a folder that is a process's current one.
    process.chdir(home)
    for (const name of Object.keys(env)) delete process.env[name]
    Object.assign(process.env, before)
  }
}

// The parent process has ended.
process.on('disconnect', () => process.exit())
process.on('message', (request: Request) => {
  void run(request).then((response) => process.send!(response))
})
