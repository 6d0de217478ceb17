/** Waits for a lock, and turns each way of not getting it into its own error. */
import { keepAlive } from '../../../core/base/keep-alive.ts'
import { addAbortListener, removeAbortListener } from '../../../core/base/abort-listeners.ts'
import { AbortError, ConcordError, type Clock } from '../../../core/plugin.ts'
import { isRepeatable } from '../renewal.ts'
import { Claim, type ClaimContext } from './claim.ts'
import type { LockRequest } from './input.ts'

/** Tickets in a row that may be lost before their creation is confirmed: the TTL is too short for this cluster then. */
const MAX_EARLY_LOSSES = 3

/** Settles as `work` does, unless the signal aborts first. */
function abortable<R>(work: Promise<R>, signal: AbortSignal | undefined): Promise<R> {
  if (signal === undefined) return work
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new AbortError(signal.reason, 'not-applied'))
    if (signal.aborted) abort()
    addAbortListener(signal, abort)
    void work.then(resolve, reject).finally(() => removeAbortListener(signal, abort))
  })
}

export interface AcquireHooks {
  /** Called when the caller has a place in the queue. */
  readonly onQueued?: (() => void) | undefined
  /** Disposes of the claim after an error or an abort. Default: releases it. */
  readonly onFailed?: ((claim: Claim) => void) | undefined
}

/** Resolves with a claim that holds the lock. A waiter that loses its place joins the queue again. */
export async function acquire(
  ctx: ClaimContext,
  request: LockRequest,
  { onQueued, onFailed = (claim) => void claim.release() }: AcquireHooks = {},
): Promise<Claim> {
  const { clock } = ctx
  const { signal } = request
  const deadlineMs = clock.monotonicMs() + request.waitMs
  const allowExit = keepAlive(clock)
  try {
    for (let earlyLosses = 0; ;) {
      if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
      ctx.signal.throwIfAborted()
      const claim = new Claim(ctx, request)
      try {
        await abortable(claim.enqueue(), signal)
        earlyLosses = claim.loss === undefined ? 0 : earlyLosses + 1
        if (claim.answer === 'waiting' || claim.answer === 'held') onQueued?.()
        if (claim.answer === 'waiting') await waitForTurn(claim, clock, deadlineMs, signal)
        if (claim.loss === undefined && claim.answer === 'held') return claim
        const { loss } = claim
        const releasing = claim.release()
        ctx.signal.throwIfAborted()
        if (loss === undefined) throw refusalOf(claim, request, await abortable(releasing, signal))
        const isRefused = loss.cause !== undefined && !isRepeatable(loss.cause)
        if (isRefused) throw loss.cause
        if (earlyLosses === MAX_EARLY_LOSSES || request.id !== undefined) throw loss
      } catch (error) {
        onFailed(claim)
        throw error
      }
    }
  } finally {
    allowExit()
  }
}

async function waitForTurn(
  claim: Claim,
  clock: Clock,
  deadlineMs: number,
  signal: AbortSignal | undefined,
): Promise<void> {
  const leftMs = deadlineMs - clock.monotonicMs()
  if (leftMs === Infinity) return abortable(claim.wait(), signal)
  if (leftMs <= 0) return
  const ended = Promise.withResolvers<void>()
  const timer = clock.after(leftMs, ended.resolve, { keepAlive: true })
  void claim.wait().then(ended.resolve)
  await abortable(ended.promise, signal).finally(() => clock.cancel(timer))
}

/** @param releaseError without a quorum the holder may be gone, so that error is the answer. */
function refusalOf({ answer, permitsFound }: Claim, request: LockRequest, releaseError: unknown): unknown {
  const { name, permits, waitMs } = request
  const subject = `the lock ${JSON.stringify(name)}`
  if (answer === 'mismatch') {
    const theirs = permitsFound === permits ? 'another number' : permitsFound
    const text = `permits: found ${permits}, but the holder of ${subject} has ${theirs}; this node is of an earlier version, at which all callers must agree`
    return new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'permits', name } })
  }
  if (answer === 'full') {
    const text = `${subject} has as many waiters as plugins.coordination.waitersPerLock allows`
    return new ConcordError('OVERLOADED', text, { details: { name } })
  }
  const text = `${subject} is held by another caller${waitMs === 0 ? '' : `, after ${waitMs} ms of waiting`}`
  return releaseError ?? new ConcordError('LOCK_HELD', text, { details: { name } })
}
