/** What the coordination workload does, and what its applications and the nodes report to the checker. */
import type { AppliedBatch } from '../../../core/api/hook-events.ts'

/** Written only through guards, and mirrored by every application. */
export const FENCED = 'fenced/'
export const TICKETS = 'locks/'

/** The most permits that a caller of each lock asks for; other locks have one. */
export const PERMITS: Readonly<Record<string, number>> = { semaphore: 2 }

export interface Limit {
  readonly algorithm: 'fixed-window' | 'sliding-window' | 'token-bucket'
  readonly limit: number
  /** In seconds. */
  readonly window: number
}

/** In seconds. No run lasts this long, however its clocks jump. */
export const LONG_WINDOW = 1000 * 86_400

export const LIMITS: readonly Limit[] = (['fixed-window', 'sliding-window', 'token-bucket'] as const).flatMap(
  (algorithm) => [
    { algorithm, limit: 2, window: 2 },
    { algorithm, limit: 5, window: LONG_WINDOW },
  ],
)

/** The value of a key below `FENCED`: the guard with which it was written. */
export interface FencedValue {
  readonly ticket: string
  readonly token: number
}

interface ObservedChange {
  readonly type: string
  readonly key: string
  readonly value: unknown
  readonly createRevision: number
  readonly expiresAt: number | undefined
}

/** The changes of tickets and fenced keys in one revision. */
export interface Applied {
  readonly kind: 'applied'
  readonly revision: number
  readonly clusterTime: number
  readonly changes: readonly ObservedChange[]
}

/** The signal of a holder had not aborted from `fromMs` to `untilMs`. A later one for the same ticket replaces it. */
export interface Held {
  readonly kind: 'held'
  readonly lock: string
  readonly ticket: string
  readonly token: number
  readonly fromMs: number
  readonly untilMs: number
}

/** A call of `db.limit` that was within the limit. */
export interface Admitted {
  readonly kind: 'admitted'
  /** An index of `LIMITS`. */
  readonly limit: number
  readonly startMs: number
  readonly endMs: number
  readonly used: number
  readonly resetMs: number
}

export interface Mirrored {
  readonly kind: 'mirrored'
  readonly revision: number
  readonly entries: Readonly<Record<string, unknown>>
}

/** Plain data, so that processes can send it. Times are from one clock for all applications. */
export type Observation = Applied | Held | Admitted | Mirrored

/** For a tap of the hook `applied`. */
export function observeApplied({ changes, clusterTime }: AppliedBatch): Applied[] {
  const relevant = changes.filter(({ key }) => key.startsWith(TICKETS) || key.startsWith(FENCED))
  return [...Map.groupBy(relevant, ({ revision }) => revision)].map(([revision, some]) => ({
    kind: 'applied',
    revision,
    clusterTime,
    changes: some.map(({ type, key, value, createRevision, expiresAt }) => {
      return { type, key, value, createRevision, expiresAt }
    }),
  }))
}
