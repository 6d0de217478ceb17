/** Judges what the application of one member has reported. Each check returns what is wrong, or undefined. */
import type { Entry } from '../../../../runtime/index.ts'
import { type EndedCall, SAMPLE_MS, type Sample } from './application.ts'

const MIB = 2 ** 20
const METHODS = ['put', 'get'] as const
/** A few calls may fail, for example those that a change of the leader interrupts. */
const MAX_FAILED_SHARE = 0.05

/** Small limits, so that a queue without a bound outgrows them within one scene. */
export const SMALL_LIMITS = {
  snapshot: { logBytes: 4 * MIB, keepBytes: 2 * MIB },
  limits: { queueBytes: 8 * MIB },
}
/** Room for a log of eight times `logBytes`, a full queue, and the data of any scene with a snapshot of it. */
const MAX_GROWTH_BYTES = 64 * MIB

export type AcknowledgedPut = Required<Pick<EndedCall, 'key' | 'revision'>>

export const callsIn = (samples: readonly Sample[]): EndedCall[] => samples.flatMap(({ calls }) => calls)

const hasSucceeded = ({ error }: EndedCall): boolean => error === undefined

/** Nearly all puts and nearly all gets must succeed. */
export function checkProgress(calls: readonly EndedCall[]): string | undefined {
  for (const method of METHODS) {
    const attempts = calls.filter((call) => call.method === method)
    if (attempts.length === 0) return `it has made no ${method}`
    const errors = attempts.flatMap(({ error }) => error ?? [])
    if (errors.length > attempts.length * MAX_FAILED_SHARE)
      return `${errors.length} of ${attempts.length} ${method}s failed with ${[...new Set(errors)].join(', ')}`
  }
  return undefined
}

/** Whether the member is ready, and a put and a get that were due after `sinceMs` have succeeded. */
export function servesSince(samples: readonly Sample[], sinceMs: number): boolean {
  const successes = callsIn(samples).filter((call) => call.dueMs > sinceMs && hasSucceeded(call))
  const hasBothMethods = METHODS.every((method) => successes.some((call) => call.method === method))
  return hasBothMethods && samples.at(-1)!.isReady
}

export function checkMemory(samples: readonly Sample[]): string | undefined {
  const sizes = samples.flatMap(({ liveBytes }) => liveBytes ?? [])
  if (Math.max(...sizes) - sizes[0]! <= MAX_GROWTH_BYTES) return undefined
  const mebibytes = sizes.map((bytes) => Math.round(bytes / MIB))
  return `its memory grew by more than ${MAX_GROWTH_BYTES / MIB} MiB: ${mebibytes.join(', ')} MiB`
}

/**
 * After its last successful call, a member may report ready for at most `graceMs`. This counts samples instead of
 * reading the clock, so that a pause of the whole machine is not blamed on the member.
 */
export function checkHonesty(samples: readonly Sample[], graceMs: number): string | undefined {
  let readyMs = 0
  for (const { isReady, calls } of samples) {
    if (calls.some(hasSucceeded)) readyMs = 0
    else if (isReady) readyMs += SAMPLE_MS
    if (readyMs > graceMs) return `it reported ready for over ${graceMs} ms in which no call succeeded`
  }
  return undefined
}

/**
 * Each key must be at least as new as its last acknowledged put. Its `version` counts all puts to the key, and so also
 * reveals the loss of a put that a later one would have replaced.
 */
export function checkWrites(
  puts: readonly AcknowledgedPut[],
  entries: readonly Pick<Entry, 'key' | 'revision' | 'version'>[],
): string | undefined {
  const entryByKey = new Map(entries.map((entry) => [entry.key, entry]))
  for (const [key, putsOfKey] of Map.groupBy(puts, (put) => put.key)) {
    const { revision = 0, version = 0 } = entryByKey.get(key) ?? {}
    const lastRevision = Math.max(...putsOfKey.map((put) => put.revision))
    if (revision < lastRevision) return `${key} has the revision ${revision} instead of ${lastRevision}`
    if (version < putsOfKey.length) return `${key} has the version ${version} after ${putsOfKey.length} puts`
  }
  return undefined
}
