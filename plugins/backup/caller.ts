/** The caller of a backup or a restore. */
import { ConcordError } from '../../engine/plugin.ts'

/** Who makes a call, and how to cancel it. */
export interface Caller {
  readonly actor?: string | undefined
  readonly signal: AbortSignal
  /** The caller's token, if it has one: a restore checks it again when it takes effect. */
  readonly token?: string | undefined
  readonly progress?: Progress | undefined
}

/** Called with the number of bytes that were processed, and their share of all bytes, from 0 to 1. */
export type Progress = (bytes: number, share: number) => void

/** The caller has ended the call, or the node stops: nothing has failed. A timeout is a failure. */
export const isCancelled = ({ signal: { aborted, reason } }: Caller): boolean =>
  aborted && !(ConcordError.is(reason) && reason.code === 'TIMEOUT')
