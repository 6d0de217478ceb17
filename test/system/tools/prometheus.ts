/** A Prometheus server, as packaged by Debian, and its `promtool`. */
import { execFile, spawn } from 'node:child_process'
import type { TestContext } from 'node:test'
import { promisify } from 'node:util'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const run = promisify(execFile)
/** Their heaps are small, so by default Go would collect them all the time. */
const env = { ...process.env, GOGC: '500' }

/** One series of a result: its labels, and its current value. */
export interface Sample {
  readonly labels: Readonly<Record<string, string>>
  readonly value: number
}

export interface Prometheus {
  /** An instant query; `at` in seconds since 1970, default now. Rejects with the error of Prometheus. */
  query(expression: string, at?: number): Promise<readonly Sample[]>
  /** The `data` of any path of its HTTP API below `/api/v1/`. */
  ask<T>(path: string): Promise<T>
}

/** Starts a server. `data`: a directory with existing samples. */
export async function startPrometheus(t: TestContext, config: string, data?: string): Promise<Prometheus> {
  const directory = data ?? (await temporary(t))
  const child = spawn(
    'prometheus',
    [
      `--config.file=${config}`,
      `--storage.tsdb.path=${directory}`,
      '--web.listen-address=127.0.0.1:0',
      '--enable-feature=exemplar-storage',
    ],
    { env, stdio: ['ignore', 'ignore', 'pipe'] },
  )
  const ended = new Promise((resolve) => child.once('close', resolve))
  atEnd(t, async () => {
    child.kill('SIGKILL')
    await ended
  })
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => (log += chunk.toString()))
  const spawned = Promise.withResolvers<void>()
  child.once('spawn', spawned.resolve)
  child.once('error', spawned.reject)
  await spawned.promise
  await until('prometheus is ready', () => {
    if (child.exitCode !== null) throw new Error(`prometheus ended with ${child.exitCode}\n${log}`)
    return log.includes('Server is ready to receive web requests')
  })
  const [, address] = /msg="Listening on" address=(\S+)/.exec(log)!

  const ask = async <T>(path: string): Promise<T> => {
    const response = await fetch(`http://${address}/api/v1/${path}`)
    const answer = (await response.json()) as { status: string; error?: string; data: T }
    if (answer.status !== 'success') throw new Error(`${path}: ${answer.error}`)
    return answer.data
  }
  return {
    ask,
    async query(expression, at) {
      const time = at === undefined ? '' : `&time=${at}`
      const { result } = await ask<{ result: { metric: Record<string, string>; value: [number, string] }[] }>(
        `query?query=${encodeURIComponent(expression)}${time}`,
      )
      return result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }))
    },
  }
}

/** Runs `promtool`; rejects with its output when it reports a problem. */
export async function promtool(args: readonly string[], cwd?: string): Promise<string> {
  try {
    const { stdout, stderr } = await run('promtool', args, { cwd, env, maxBuffer: 16 * 1024 * 1024 })
    return stdout + stderr
  } catch (error) {
    const { stdout = '', stderr = '' } = error as { stdout?: string; stderr?: string }
    throw new Error(`promtool ${args.join(' ')}\n${stdout}${stderr}`, { cause: error })
  }
}
