/** Stores and removes items. What a failed call should have removed goes into the backlog of its caller. */
import { limitsOf } from '../../../core/base/private/call-limits.ts'
import type { Removal } from '../../../core/base/removal-backlog.ts'
import { heldBytes } from '../../../core/base/to-array.ts'
import { AbortError } from '../../../core/plugin.ts'
import { MAX_CACHED_TAGS, MAX_PENDING, type UncachedReason, weightOf } from '../limits.ts'
import { type CacheCall, attempt, awaitRound, repeated } from './caller.ts'
import { type Input, unescaped } from './input.ts'
import { hasCode, isRefusalOfTags, isUnavailable } from '../error-kinds.ts'
import { storable } from './values.ts'

/**
 * Runs `work`, after which items must be gone. If it fails or is not waited for, their `removal` is repeated in the background.
 * Resolves with undefined if `onError` has taken the failure.
 */
async function removing<R>(
  call: CacheCall,
  input: Input,
  removal: () => Removal,
  work: () => Promise<R>,
): Promise<R | undefined> {
  const { ctx, caller, defaults } = call
  const { signal = limitsOf(ctx.store).signal } = input
  if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
  try {
    const result = await (defaults.onError === undefined ? work() : attempt(call, 'writes', work))
    if (result !== undefined) return result
  } catch (error) {
    if (isUnavailable(error) || error instanceof AbortError) void caller.removals.add(ctx, input, removal())
    throw error
  }
  void caller.removals.add(ctx, input, removal())
  return undefined
}

/** Like `removing`, after the queued sets of the cache. */
export function removeItems<R>(
  call: CacheCall,
  input: Input,
  removal: Removal,
  work: () => Promise<R>,
): Promise<R | undefined> {
  if (isOutageKnown(call)) call.caller.queue.startAll()
  return call.caller.queue.inOrder(call.name, weightOf(0), () => removing(call, input, () => removal, work))
}

/** Resolves with whether the value was stored. */
export function storeValue(call: CacheCall, input: Input, given: unknown): Promise<boolean> {
  const { queue } = call.caller
  const value = storable(given)
  const weight = weightOf(heldBytes(value) + input.key.length, input.tags)
  const set = (): Promise<boolean> => storeNow(call, input, value, weight)
  if (isOutageKnown(call)) queue.startAll()
  else if (call.defaults.queuesBursts === true) return queue.paced(call.name, weight, set)
  return queue.inOrder(call.name, weight, set)
}

/** Whether reads or writes have a known outage. A write must then neither wait for the queue nor pass it, so the whole queue is started. */
const isOutageKnown = ({ caller }: CacheCall): boolean => caller.reads.isKnown || caller.writes.isKnown

async function storeNow(call: CacheCall, input: Input, value: unknown, weight: number): Promise<boolean> {
  const { ctx, caller, name } = call
  const { key, ticket, tags = [] } = input
  let writeId: string | undefined
  const work = (): Promise<SetResult> => {
    if (tags.length > MAX_CACHED_TAGS) return deleteEarlier(call, input).then(() => 'too_many_tags')
    if (caller.weight >= MAX_PENDING.caller) return skipInBurst(call, input)
    return send(call, input, value, weight, (writeId = caller.id + ++caller.sets))
  }
  const removal = (): Removal =>
    writeId === undefined ? { op: 'delete', keys: [key] } : { op: 'cancel', key, writeId }
  let result: SetResult | undefined
  try {
    // A value with a ticket is only a copy of its source, so the earlier one stays valid if it is not stored.
    if (ticket === undefined) result = await removing(call, input, removal, work)
    else if (ticket !== '') result = await attempt(call, 'writes', work)
  } catch (error) {
    if (isUnavailable(error)) caller.uncached.count(name, 'unavailable')
    if (hasCode(error, 'FORBIDDEN')) caller.uncached.count(name, 'forbidden')
    throw error
  }
  if (typeof result !== 'boolean') caller.uncached.count(name, result ?? 'unavailable')
  if (result !== undefined) caller.uncached.report(ctx, input)
  return result === true
}

/** The result of a set: whether the node has stored the value, or the reason why it gave no answer. The node counts its own refusals. */
type SetResult = boolean | UncachedReason

/** Skips a set of a burst. Without a ticket, the key's earlier value is deleted through the backlog, which needs few calls for many keys. */
async function skipInBurst(call: CacheCall, input: Input): Promise<SetResult> {
  const removal: Removal = { op: 'delete', keys: [input.key] }
  if (input.ticket === undefined)
    await repeated(call, input, (each) =>
      awaitRound(call, each, call.caller.removals.add(call.ctx, input, removal)),
    )
  return 'burst'
}

async function send(
  call: CacheCall,
  input: Input,
  value: unknown,
  weight: number,
  writeId: string,
): Promise<SetResult> {
  const { ctx, caller } = call
  const startedMs = ctx.clock.monotonicMs()
  caller.weight += weight
  try {
    const { stored, isTooLarge } = await ctx.store.caches.set(Object.assign({ value, writeId }, input))
    if (isTooLarge) void reportTooLarge(call, input)
    return stored
  } catch (error) {
    const reason = reasonOf(error)
    if (reason === undefined) throw error
    if (reason === 'too_large') void reportTooLarge(call, input)
    if (reason !== 'unavailable') return await deleteEarlier(call, input).then(() => reason)
    const timeoutMs = input.timeoutMs ?? limitsOf(ctx.store).timeoutMs
    const leftMs = Math.floor(startedMs + timeoutMs - ctx.clock.monotonicMs())
    if (leftMs < 1 || input.ticket !== undefined) throw error
    // The set is not repeated, because it could then follow a later invalidation. Deleting is always safe, and cancels the lost attempt.
    await deleteEarlier(call, { ...input, timeoutMs: leftMs }, writeId).catch(() => Promise.reject(error))
    return reason
  } finally {
    caller.weight -= weight
  }
}

async function reportTooLarge({ ctx, name, defaults }: CacheCall, { key }: Input): Promise<void> {
  try {
    await defaults.onTooLarge?.(unescaped(key))
  } catch (err) {
    ctx.log.warn({ err, cache: name }, 'onTooLarge has failed')
  }
}

function reasonOf(error: unknown): UncachedReason | undefined {
  if (hasCode(error, 'VALUE_TOO_LARGE', 'BATCH_TOO_LARGE')) return 'too_large'
  if (isRefusalOfTags(error)) return 'too_many_tags'
  return isUnavailable(error) ? 'unavailable' : undefined
}

function deleteEarlier(call: CacheCall, input: Input, writeId?: string): Promise<unknown> {
  const { ttl: _ttl, tags: _tags, ticket: _ticket, ...options } = input
  return repeated(call, options, (each) => call.ctx.store.caches.delete({ ...each, writeId }))
}
