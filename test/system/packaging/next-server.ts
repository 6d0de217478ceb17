// `next build` and `next start` in a project, on this machine alone.

import assert from 'node:assert/strict'
import { type ChildProcessByStdio, spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Readable } from 'node:stream'
import { environment, run } from './shell.ts'

const NEXT = 'node_modules/next/dist/bin/next'

export interface NextServer {
  readonly url: string
  /** Ends the process, if it still runs. */
  stop(signal?: NodeJS.Signals): Promise<void>
}

/** The build has no DATA_DIR, so an attempt to open the store shows in its output. */
export function buildNext(project: string): void {
  const { status, stdout, stderr } = run(process.execPath, [NEXT, 'build'], project)
  assert.equal(status, 0, stdout + stderr)
  assert.doesNotMatch(stdout + stderr, /DATA_DIR is not set/)
}

export async function startNext(project: string, env: NodeJS.ProcessEnv): Promise<NextServer> {
  const server = spawn(process.execPath, [NEXT, 'start', '-H', '127.0.0.1', '-p', '0'], {
    cwd: project,
    env: { ...environment(), ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  return {
    url: await urlSaidBy(server),
    async stop(signal) {
      server.kill(signal)
      if (server.exitCode === null && server.signalCode === null) await once(server, 'exit')
    },
  }
}

/** Reads all that a server prints, so that it never waits for a reader. Rejects when the server ends before it is up. */
function urlSaidBy(server: ChildProcessByStdio<null, Readable, Readable>): Promise<string> {
  return new Promise((resolve, reject) => {
    let said = ''
    for (const stream of [server.stdout, server.stderr]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        said += text
        const [url] = /http:\/\/127\.0\.0\.1:[1-9]\d*/.exec(said) ?? []
        if (url !== undefined) resolve(url)
      })
    }
    server.on('error', reject).on('exit', () => reject(new Error(`the server has ended: ${said}`)))
  })
}
