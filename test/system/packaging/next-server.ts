// Builds and servers of Next.js, on this machine alone.

import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { variants } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'
import { environment } from './shell.ts'

const NEXT = 'node_modules/next/dist/bin/next'
const PROBE = join(import.meta.dirname, 'fixtures/next-probe.cjs')

const SAVINGS = {
  turbopackMinify: false,
  turbopackSourceMaps: false,
  turbopackInputSourceMaps: false,
  preloadEntriesOnStart: false,
}
/** Settings under `experimental` that only save time. Before a release, the builds have Next.js' defaults instead. */
export const QUICK_BUILD = variants<object>([SAVINGS], [{}]).at(-1)!

export interface NextServer {
  readonly url: string
  /** Waits for the work that Next.js does after it has answered. Then moves a clock that `STOPPED_CLOCK` has stopped. */
  settle(now?: number, isOutage?: boolean): Promise<void>
  /** Ends the process, if it still runs. */
  stop(signal?: NodeJS.Signals): Promise<void>
}

/** The build has no DATA_DIR, so an attempt to open the store shows in its output. */
export async function buildNext(project: string, env: NodeJS.ProcessEnv = {}): Promise<void> {
  const options = { cwd: project, env: { ...environment(), ...env }, timeout: 600_000 }
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [NEXT, 'build'], options)
  assert.doesNotMatch(stdout + stderr, /DATA_DIR is not set/)
}

export function startNext(project: string, env: NodeJS.ProcessEnv): Promise<NextServer> {
  return start([NEXT, 'start', '-H', '127.0.0.1', '-p', '0'], project, env)
}

/** Starts a copy of `.next/standalone`. */
export function startStandalone(directory: string, env: NodeJS.ProcessEnv): Promise<NextServer> {
  // Next.js takes PORT=0 for its default port.
  const script = join(directory, 'server.js')
  const code = readFileSync(script, 'utf8')
  assert.match(code, /\|\| 3000\b/)
  writeFileSync(script, code.replace('|| 3000', ''))
  // With a short keep-alive time, the server could close a connection just as the test reuses it.
  return start([script], directory, {
    ...env,
    HOSTNAME: '127.0.0.1',
    PORT: '0',
    KEEP_ALIVE_TIMEOUT: '600000',
  })
}

async function start(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Promise<NextServer> {
  // A server ends before the optimizing compiler pays off.
  const server = spawn(process.execPath, ['--no-opt', '--require', PROBE, ...args], {
    cwd,
    env: { ...environment(), ...env },
    stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
  })
  return {
    url: await urlSaidBy(server),
    async settle(now, isOutage) {
      server.send({ now, isOutage })
      await until('the server is idle', () => once(server, 'message'))
    },
    async stop(signal) {
      if (signal) server.kill(signal)
      else if (server.connected) server.disconnect()
      if (server.exitCode === null && server.signalCode === null) await once(server, 'exit')
    },
  }
}

/** Reads all that a server prints, so that it never waits for a reader. Rejects when the server ends before it is up. */
function urlSaidBy(server: ChildProcess): Promise<string> {
  return new Promise((resolve, reject) => {
    let said = ''
    for (const stream of [server.stdout, server.stderr]) {
      stream!.setEncoding('utf8').on('data', (text: string) => {
        said += text
        const [url] = /http:\/\/127\.0\.0\.1:[1-9]\d*/.exec(said) ?? []
        if (url !== undefined) resolve(url)
      })
    }
    server.on('error', reject).on('exit', () => reject(new Error(`the server has ended: ${said}`)))
  })
}
