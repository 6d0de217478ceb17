/**
 * Windows refuses to rename, replace or delete a file while another program has it open, as virus scanners, indexers and sync
 * programs do for moments. Every such file operation goes through `retryWhileBusy`.
 *
 * The pauses are real time, also in a simulation: they wait for a real program.
 */
import timers from 'node:timers'

/** Taken at load time, before fake timers can replace it. */
const { setTimeout } = timers

/** About five seconds in all. */
const PAUSES_MS: readonly number[] = [10, 20, 40, 80, 150, 200, ...Array<number>(9).fill(500)]

/** Whether another program may have the file open. Windows has the same codes for that and for a missing permission. */
export function isBusyFile(error: unknown): boolean {
  const code = (error as NodeJS.ErrnoException | null | undefined)?.code
  return code === 'EBUSY' || (process.platform === 'win32' && (code === 'EPERM' || code === 'EACCES'))
}

/**
 * Runs a file operation, and repeats it for up to five seconds while another program has the file open. Rejects with the
 * last error of the operation.
 *
 * @example await retryWhileBusy(() => rename(part, path))
 */
export async function retryWhileBusy<R>(operation: () => Promise<R>): Promise<R> {
  for (const pauseMs of PAUSES_MS) {
    try {
      return await operation()
    } catch (error) {
      if (!isBusyFile(error)) throw error
    }
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
  return operation()
}
