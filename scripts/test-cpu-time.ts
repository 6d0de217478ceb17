// Loaded before each test file: appends the CPU time of its process, child processes included, to the file that
// CPU_TIMES_FILE names. scripts/test.ts prints the table.

import { appendFileSync, readFileSync } from 'node:fs'

export interface Usage {
  readonly cpuSeconds: number
  readonly seconds: number
}

/** A line of the file. */
export interface FileUsage extends Usage {
  readonly file: string
}

/** The unit of times in /proc, which is the same on every Linux. */
const TICKS_PER_SECOND = 100

/** CPU seconds of the child processes that have ended. Only Linux tells them: 0 elsewhere. */
function childSeconds(): number {
  if (process.platform !== 'linux') return 0
  const stat = readFileSync('/proc/self/stat', 'latin1')
  // cutime and cstime are fields 16 and 17; field 2 is the name, which may contain spaces.
  const [user, system] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(13, 15)
  return (Number(user) + Number(system)) / TICKS_PER_SECOND
}

// NODE_TEST_CONTEXT is not set in the runner's own process.
const output = process.env['NODE_TEST_CONTEXT'] === undefined ? undefined : process.env['CPU_TIMES_FILE']
let recorded: Usage = { cpuSeconds: 0, seconds: 0 }

/** Attributes to `file` what this process has used since the last call. */
export function recordUsage(file: string): void {
  if (output === undefined) return
  const { user, system } = process.cpuUsage()
  const total: Usage = { cpuSeconds: (user + system) / 1e6 + childSeconds(), seconds: process.uptime() }
  const line: FileUsage = {
    file,
    cpuSeconds: total.cpuSeconds - recorded.cpuSeconds,
    seconds: total.seconds - recorded.seconds,
  }
  appendFileSync(output, `${JSON.stringify(line)}\n`)
  recorded = total
}

if (output !== undefined) {
  // Threads and forked processes load this module too, and are already counted here.
  delete process.env['CPU_TIMES_FILE']
  process.on('exit', () => recordUsage(process.argv[1]!))
}
