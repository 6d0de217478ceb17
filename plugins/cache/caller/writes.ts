/**
 * Sends a cache's writes from the calling process to the store. A cache may fail to store a value, but it must not go
 * on serving an old one. So if a delete or a plain set fails because the store is unavailable, the removal of the old
 * value goes into a backlog, which repeats it in the background (removals.ts). methods.ts calls this file.
 *
 * There are two kinds of set:
 *
 *   - A set without a ticket replaces the key's value. If the new value is not stored, the old value must be deleted.
 *   - A set with a ticket, as from `getOrSet`, stores a copy of data that was loaded after a miss. The ticket names the
 *     moment of that miss, so that the store can refuse the value if the key was invalidated since. An empty ticket
 *     means that the read gave no usable answer, and then nothing is sent.
 *
 * The "weight" of a set is its size in bytes, plus an allowance for the work that it causes. In a "burst", the
 * unfinished sets of one node or client reach a maximum weight, and further sets are skipped. With the option
 * `queuesBursts`, sets wait in a bounded queue instead. Later writes to that cache wait behind them, to keep the order.
 */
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
 * Runs `work`, a write that deletes or replaces items. If the store is unavailable, or the call stops waiting for the
 * answer, the old items may still exist. Then `removal` is added to the backlog. Resolves with undefined if the failure
 * was passed to the cache's `onError` instead of being thrown.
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

/** Runs `removing` as soon as the cache's queued writes have started. */
export function removeItems<R>(
  call: CacheCall,
  input: Input,
  removal: Removal,
  work: () => Promise<R>,
): Promise<R | undefined> {
  if (isOutageKnown(call)) call.caller.queue.startAll()
  return call.caller.queue.inOrder(call.name, weightOf(0), () => removing(call, input, () => removal, work))
}

/** Stores a value, in order with the cache's queued writes. Resolves with whether the value was stored. */
export function storeValue(call: CacheCall, input: Input, given: unknown): Promise<boolean> {
  const { queue } = call.caller
  const value = storable(given)
  const weight = weightOf(heldBytes(value) + input.key.length, input.tags)
  const set = (): Promise<boolean> => storeNow(call, input, value, weight)
  if (isOutageKnown(call)) queue.startAll()
  else if (call.defaults.queuesBursts === true) return queue.paced(call.name, weight, set)
  return queue.inOrder(call.name, weight, set)
}

/**
 * Whether the store is known not to answer reads or writes. During such an outage a write must not wait for the queue,
 * but must not overtake the queued writes either. So the callers of this function start the whole queue.
 */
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
    // A set with a ticket needs no removal if it fails. Its value is only a copy of the source, which has not been
    // changed by this call, so the key's earlier value stays valid.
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

/**
 * The result of a set. A boolean is the node's answer to whether it has stored the value. Otherwise the result is the
 * reason why there is no such answer. Only these reasons are counted here, because the node counts its own refusals.
 */
type SetResult = boolean | UncachedReason

/**
 * Skips a set during a burst. If the set has no ticket, the key's earlier value must still be deleted. That goes
 * through the backlog, which deletes many keys with few calls.
 */
async function skipInBurst(call: CacheCall, input: Input): Promise<SetResult> {
  const removal: Removal = { op: 'delete', keys: [input.key] }
  if (input.ticket === undefined)
    await repeated(call, input, (each) =>
      awaitRound(call, each, call.caller.removals.add(call.ctx, input, removal)),
    )
  return 'burst'
}

/**
 * Sends one set. If the store rejects it for its size or its tags, deletes the key's earlier value instead.
 *
 * @param writeId the id of this set. A delete with the same id cancels the set, in case the set arrives later.
 */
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
    // The store was unavailable, and the set may or may not have arrived. Do not repeat it, because the repetition
    // could be applied after a later invalidation. Delete the key instead: that is always safe, and cancels the lost
    // set.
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

/** Deletes the value that the key had before a set which was not stored. Retries while the store is unavailable. */
function deleteEarlier(call: CacheCall, input: Input, writeId?: string): Promise<unknown> {
  const { ttl: _ttl, tags: _tags, ticket: _ticket, ...options } = input
  return repeated(call, options, (each) => call.ctx.store.caches.delete({ ...each, writeId }))
}
