/**
 * Notices from outside when the event loop of a child process stops. A process that spins cannot report that itself,
 * and its peers may carry on without it.
 */
import type { ChildProcess } from 'node:child_process'

const HEARTBEAT = 'heartbeat'
const HEARTBEAT_MS = 250
/** Longer than any fault blocks a node on purpose, and than a burst takes on an overloaded machine. */
export const STOPPED_MS = 15_000

/** In the child: reports over IPC that the event loop turns. */
export function sendHeartbeats(): void {
  setInterval(() => process.connected && process.send!({ kind: HEARTBEAT }, () => {}), HEARTBEAT_MS).unref()
}

/**
 * In the parent: calls `onStopped` once if the child sends no heartbeat for `stoppedMs`, from its first one on. Counts
 * its own checks instead of time, so that a pause of the whole machine is not blamed on the child.
 *
 * @param isPaused whether the child is stopped by a signal on purpose.
 */
export function watchEventLoop(
  child: ChildProcess,
  isPaused: () => boolean,
  onStopped: () => void,
  stoppedMs: number = STOPPED_MS,
): void {
  let missed = -Infinity
  const timer = setInterval(() => {
    if (isPaused() || ++missed < stoppedMs / HEARTBEAT_MS) return
    clearInterval(timer)
    onStopped()
  }, HEARTBEAT_MS)
  child.on('message', ({ kind }: { readonly kind: string }) => {
    if (kind === HEARTBEAT) missed = 0
  })
  child.once('exit', () => clearInterval(timer))
}
