/**
 * The program between `concord` and a command on Windows. It ends the command and its descendants when `concord` has died.
 *
 * Windows kills the children of a Node.js process with it, but not their children, and `taskkill` finds those only through a
 * living parent. So cmd.exe starts this program: it then outlives `concord`, and unlike a detached process keeps the console.
 */
import { spawn } from 'node:child_process'
import { type Launch, killTree } from './windows-command.ts'

/** The JSON in the variable `CONCORD_GUARDED`. */
export interface Guarded extends Launch {
  readonly concordPid: number
  /** cmd.exe leaves a working directory that is on a network share. */
  readonly cwd: string
}

const POLL_MS = 20
const NOT_EXECUTABLE = 126

const { CONCORD_GUARDED, ...env } = process.env
const { concordPid, file, args, ...options } = JSON.parse(CONCORD_GUARDED!) as Guarded
const ancestors = [concordPid, process.ppid]

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

function cannotRun({ message }: Error): never {
  process.stderr.write(`${file}: ${message}\n`)
  process.exit(NOT_EXECUTABLE)
}

function run(): void {
  const child = spawn(file, args, { ...options, env, stdio: 'inherit', windowsHide: true })
  child.once('error', cannotRun)
  child.once('exit', (code) => process.exit(code ?? 1))
  setInterval(() => {
    if (child.pid !== undefined && !ancestors.every(isRunning)) killTree(child.pid)
  }, POLL_MS)
}

// These reach every process of the console, and the guard has to be the last to end.
for (const signal of ['SIGINT', 'SIGBREAK', 'SIGHUP']) process.on(signal, () => undefined)
try {
  if (ancestors.every(isRunning)) run()
} catch (error) {
  cannotRun(error as Error)
}
