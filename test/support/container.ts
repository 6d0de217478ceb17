/** Runs a node in a process that is told of a container's memory limit, kills it, and reports what memory it took. */
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { Config } from '../../runtime/index.ts'
import { startNode } from './cli/command.ts'

/** V8 sizes its heap like this in a container of 256 MiB. */
const heapFlags = (limitMiB: number): string[] =>
  limitMiB <= 256 ? ['--max-old-space-size=256', '--max-semi-space-size=1'] : []

export interface Run {
  /** The most memory that the process had, without the pages of Node.js itself, which the kernel can drop. */
  readonly peakMiB: number
  readonly revision: number
  readonly keys: number
  readonly quotaMiB: number
  readonly unsafe: readonly string[]
}

/** @param work code that uses `db`. `overwrite(writes, keys, bytes)` runs eight callers that await their writes. */
export function runInContainer(limitMiB: number, config: Config, work = ''): Promise<Run> {
  const program = `
    import { randomBytes } from 'node:crypto'
    import { existsSync, readFileSync, writeSync } from 'node:fs'
    process.constrainedMemory = () => ${limitMiB} * 2 ** 20
    const { open } = await import(${JSON.stringify(import.meta.resolve('concord-kv'))})
    const db = await open({ log: { level: 'silent' }, timeoutMs: 120_000, ...${JSON.stringify(config)} })
    await db.ready()
    async function overwrite(writes, keys, bytes) {
      const value = randomBytes(bytes)
      const caller = async () => {
        while (writes-- > 0) await db.put('files/' + (writes % keys), value).catch(unless('OVERLOADED'))
      }
      await Promise.all(Array.from({ length: 8 }, caller))
    }
    const unless = (code) => (error) => error.code === code || Promise.reject(error)
    ${work}
    const { keys, revision, memory, unsafe } = await db.status()
    // On Linux, maxRSS begins at the size of the parent process.
    const status = existsSync('/proc/self/status') ? readFileSync('/proc/self/status', 'utf8') : ''
    const kiB = (field, otherwise) => Number(status.match(field + ':\\\\s*(\\\\d+)')?.[1] ?? otherwise)
    const peakMiB = (kiB('VmHWM', process.resourceUsage().maxRSS) - kiB('RssFile', 50_000)) >> 10
    writeSync(1, JSON.stringify({ keys, revision, unsafe, peakMiB, quotaMiB: memory.quotaBytes / 2 ** 20 }))
    process.kill(process.pid, 'SIGKILL')`
  return new Promise((resolve, reject) => {
    execFile(
      process.execPath,
      [...heapFlags(limitMiB), '--input-type=module', '-e', program],
      (_, stdout, stderr) => {
        if (stdout === '') reject(new Error(`the node has failed: ${stderr}`))
        else resolve(JSON.parse(stdout) as Run)
      },
    )
  })
}

/** Runs `concord start` in `cwd`. Resolves with a function that returns `Run.peakMiB` so far, which needs Linux. */
export async function startInContainer(
  t: TestContext,
  limitMiB: number,
  cwd: string,
  config: Config,
): Promise<() => number> {
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
  const announce = `--import=data:text/javascript,process.constrainedMemory=()=>${limitMiB * 2 ** 20}`
  const { child } = await startNode(t, cwd, [], {
    NODE_OPTIONS: [...heapFlags(limitMiB), announce].join(' '),
  })
  return () => {
    const status = readFileSync(`/proc/${child.pid}/status`, 'utf8')
    const kiB = (field: string): number => Number(new RegExp(`${field}:\\s*(\\d+)`).exec(status)![1])
    return (kiB('VmHWM') - kiB('RssFile')) >> 10
  }
}
