/** Counts the bytes of requests and responses, refusals because of limits, and the reasons for which watches end. */
import type { Context, TelemetryEvents } from '../../engine/plugin.ts'
import type { FailureCode } from './error-types.ts'
import { Sizes } from './histograms.ts'

/** Upper bounds of the buckets for body sizes, in bytes. */
export const BODY_BOUNDS = [100, 1000, 10_000, 100_000, 1_000_000, 10_000_000] as const

type Limit = TelemetryEvents['request.limited']['reason']

/** Reasons for the end of a watch. */
export type WatchEnd = 'reader' | 'compacted' | 'stopped' | 'error'

/** All other codes are an `error`: concord_request_errors_total has the code. */
const ENDS: Readonly<Partial<Record<FailureCode | 'OK', WatchEnd>>> = {
  OK: 'reader',
  ABORT_ERR: 'reader',
  COMPACTED: 'compacted',
  SNAPSHOT_TOO_OLD: 'compacted',
  STOPPED: 'stopped',
}

export class Clients {
  readonly received = new Sizes(BODY_BOUNDS)
  readonly sent = new Sizes(BODY_BOUNDS)
  readonly limited = new Map<Limit, number>([
    ['connections', 0],
    ['requests', 0],
    ['rate', 0],
    ['streams', 0],
  ])
  readonly watchesEnded = new Map<WatchEnd, number>([
    ['reader', 0],
    ['compacted', 0],
    ['stopped', 0],
    ['error', 0],
  ])

  constructor({ telemetry }: Pick<Context, 'telemetry'>) {
    telemetry.on('request.answered', ({ receivedBytes, sentBytes }) => {
      this.received.observe(receivedBytes)
      this.sent.observe(sentBytes)
    })
    telemetry.on('request.limited', ({ reason }) => {
      this.limited.set(reason, (this.limited.get(reason) ?? 0) + 1)
    })
  }

  /** @param code as in `call.finished`. */
  watchEnded(code: FailureCode | 'OK'): void {
    const end = ENDS[code] ?? 'error'
    this.watchesEnded.set(end, this.watchesEnded.get(end)! + 1)
  }
}
