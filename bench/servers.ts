/** Server processes that a suite starts on loopback, and that never outlive it. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { onEarlyExit } from './cleanup.ts'

const START_MS = 120_000
/** How much of a server's output is kept for an error message. */
const OUTPUT_CHARACTERS = 4000

/** Different ports that are free now. If another process takes one first, the server fails to start. */
export async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map((server) => once(server, 'listening')))
  const ports = servers.map((server) => (server.address() as AddressInfo).port)
  await Promise.all(servers.map((server) => once(server.close(), 'close')))
  return ports
}

/** Kills the process with the stack. Its data is deleted next, so an orderly shutdown would only take time. */
export function killWith(stack: AsyncDisposableStack, child: ChildProcess): void {
  const forget = onEarlyExit(() => child.kill('SIGKILL'))
  stack.defer(async () => {
    if (child.kill('SIGKILL')) await once(child, 'exit')
    forget()
  })
}

/** The version that `command --version` prints; undefined if the command is not installed. */
export function versionOfServer(command: string): string | undefined {
  const { error, stdout } = spawnSync(command, ['--version'], { encoding: 'utf8' })
  return error === undefined ? (/\d+(?:\.\d+)+/.exec(stdout)?.[0] ?? 'unknown') : undefined
}

/** Resolves with the pid when the server has printed `ready`. Rejects with its last output if it ends before, or takes too long. */
export function startServer(
  stack: AsyncDisposableStack,
  command: string,
  args: readonly string[],
  ready: RegExp,
): Promise<number> {
  // etcd also takes settings from variables.
  const child = spawn(command, args, {
    env: { PATH: process.env['PATH'] },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  killWith(stack, child)
  return new Promise((resolve, reject) => {
    let output = ''
    const fail = (why: string): void => reject(new Error(`${command} ${why}:\n${output}`))
    const timer = setTimeout(fail, START_MS, `did not start within ${START_MS} ms`).unref()
    const read = (text: string): void => {
      output = output.slice(-OUTPUT_CHARACTERS) + text
      if (!ready.test(output)) return
      clearTimeout(timer)
      resolve(child.pid!)
    }
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', read)
    child.on('error', reject)
    child.on('close', (code, signal) => fail(`ended with ${signal ?? code}`))
  })
}
