/** Signals and exit of npm, which may be the parent of a foreground process. */
import { readFileSync } from 'node:fs'

export const SIGNALS = { SIGINT: 2, SIGTERM: 15, SIGHUP: 1 } as const
/** Under npx, Ctrl-C arrives twice: from the terminal and from npm. Within this time both count as one signal. */
export const SAME_SIGNAL_MS = 500

/** How often a process that npm started checks whether npm is still running. */
const POLL_MS = 250
/** Without npm, the timer only keeps the process alive. */
const KEEP_ALIVE_MS = 3_600_000

/**
 * Calls `onExit` when the npm that started this process has exited; keeps the process alive. npm forwards a signal to
 * its shell, which dies without forwarding it. When npm itself is killed, its shell survives.
 *
 * @returns a function that stops watching.
 */
export function watchNpm(onExit: () => void): () => void {
  const parent = process.ppid
  const isStartedByNpm = process.env['npm_lifecycle_event'] !== undefined
  const grandparent = isStartedByNpm ? parentOf(parent) : undefined
  const shellOfNpm = grandparent !== undefined && nameOf(grandparent).startsWith('npm') ? parent : undefined
  const isGone = (): boolean =>
    process.ppid !== parent || (shellOfNpm !== undefined && parentOf(shellOfNpm) !== grandparent)
  let isReported = false
  const intervalMs = isStartedByNpm ? POLL_MS : KEEP_ALIVE_MS
  const timer = setInterval(() => {
    if (!isStartedByNpm || isReported || !isGone()) return
    isReported = true
    onExit()
  }, intervalMs)
  return () => clearInterval(timer)
}

/** Known on Linux only. The name of the program, in parentheses, may contain any character. */
const parentOf = (pid: number): number | undefined =>
  Number(/^.*\) \S (\d+)/s.exec(fileOf(pid, 'stat'))?.[1] ?? Number.NaN) || undefined

/** npm names its process `npm start`, `npm exec concord-kv …`. */
const nameOf = (pid: number): string => fileOf(pid, 'comm')

function fileOf(pid: number, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8')
  } catch {
    return ''
  }
}
