/** Runs the program of a real S3 server for the tests of buckets. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { rm } from 'node:fs/promises'
import { delimiter } from 'node:path'
import { fileURLToPath } from 'node:url'
import { until } from '../../support/until.ts'

/** Where `.ci/run` installs the programs. The `PATH` is the second choice. */
const INSTALLED = 'node_modules/.cache/s3-servers'
/** A start takes several seconds even on an idle machine. */
const START_MS = 180_000

export interface S3Service {
  readonly endpoint: string
  /** Asks the server to stop in order, and does not wait for that. */
  beginShutdown(): void
  /** Kills the server, and removes its files. */
  stop(): Promise<void>
}

interface ServiceOptions {
  readonly endpoint: string
  readonly args: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** A temporary directory, which is the program's home and working directory. */
  readonly dir: string
  /** Files that the program leaves outside `dir`. */
  readonly otherFiles?: readonly string[]
  isReady(): Promise<boolean>
}

/** The status of the response to a GET; undefined if there is no response. */
export const statusOf = (url: string): Promise<number | undefined> =>
  fetch(url).then(
    (response) => response.arrayBuffer().then(() => response.status),
    () => undefined,
  )

/** Resolves when the server is ready. Rejects with its log if it does not start. */
export async function startService(program: string, options: ServiceOptions): Promise<S3Service> {
  const { endpoint, args, env, dir, otherFiles = [] } = options
  const bin = fileURLToPath(new URL(`../../../${INSTALLED}/bin`, import.meta.url))
  const child = spawn(program, args, {
    cwd: dir,
    env: { ...env, PATH: bin + delimiter + process.env['PATH'], HOME: dir, TMPDIR: dir },
  })
  let log = ''
  for (const output of [child.stdout, child.stderr])
    output.on('data', (chunk: Buffer) => (log += chunk.toString()))
  const ended = new Promise((resolve) => child.once('close', resolve))
  const kill = (): boolean => child.kill('SIGKILL')
  process.once('exit', kill)
  const stop = async (): Promise<void> => {
    process.off('exit', kill)
    kill()
    await ended
    for (const path of [dir, ...otherFiles]) await rm(path, { recursive: true, force: true })
  }
  try {
    await once(child, 'spawn').catch((cause: unknown) => {
      throw new Error(`cannot run ${program}: ".ci/run tools" installs it in ${INSTALLED}`, { cause })
    })
    const isReady = (): Promise<boolean> => {
      if (child.exitCode !== null) throw new Error(`${program} ended with ${child.exitCode}`)
      return options.isReady()
    }
    await until(`${program} is ready`, isReady, START_MS)
  } catch (cause) {
    await stop()
    throw new Error(`${(cause as Error).message}\n${log.slice(-4000)}`, { cause })
  }
  return { endpoint, beginShutdown: () => void child.kill('SIGTERM'), stop }
}
