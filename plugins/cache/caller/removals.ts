/**
 * Keeps a cache from serving old values after a removal has failed. A removal is a delete of keys, an invalidation of
 * tags, or a clear. Suppose that the application updates a user, and `cache.delete('user:1')` fails because the store
 * is unreachable. When the store returns, it still has the old value.
 *
 * So writes.ts hands the failed removal to `Removals`, of which each node or client has one. The removal goes into a
 * backlog (`RemovalBacklog`), which repeats it in the background. Until it has been applied, the reads of this process
 * that it may concern count as misses. There is one backlog for each cache and access token, because a removal must
 * be repeated with the permissions of its caller. If a backlog holds a tag, all reads of that cache miss, because this
 * process does not know which items have the tag.
 *
 * Memory is bounded in two steps. Beyond `MAX_BACKLOGS`, only the cache and the token are remembered, and that cache is
 * cleared when a backlog is free. Beyond `MAX_OVERFLOW`, not even that is kept. From then on, this process trusts a
 * cache only after it has cleared it, which it does with the permissions of the next reader.
 *
 * The answer to a read has a "ticket", a string that is empty or has the form `EPOCH.REVISION`. The epoch is a number
 * that normally differs between stores, so this file uses it to tell whether two clients talk to the same store.
 */
import { limitsOf, overriding } from '../../../engine/private-interfaces/call-limits.ts'
import { BACKLOG, type Removal, RemovalBacklog } from '../../../engine/helpers/removal-backlog.ts'
import {
  type CallOptions,
  type Clock,
  ConcordError,
  type MethodContext,
  type Store,
  callerKey,
  withDeadline,
} from '../../../engine/plugin.ts'
import { hasCode, isUnavailable } from '../error-kinds.ts'
import type { Input } from './input.ts'
import type { Outage } from './outage.ts'
import { EVERY_TAG } from '../../../engine/helpers/cache-tags.ts'

const MAX_BACKLOGS = 1024
const MAX_OVERFLOW = 16_384
const MIN_TIMEOUT_MS = 5000
/** How long `close()` waits for the last attempt. */
const CLOSE_MS = 1000
const CLEAR: Removal = { op: 'clear' }
const GIVEN_UP = 'an invalidation was given up: the cache may hold old values until it is cleared'

interface Pending {
  /** The name of the cache. */
  readonly name: string
  readonly backlog: RemovalBacklog
}

/** The removals of one token in one cache, while they wait for a backlog. */
interface Overflow {
  readonly name: string
  readonly ctx: MethodContext
  readonly store: Store
  /** Settles with the first attempt of that backlog. */
  readonly round: PromiseWithResolvers<void>
  hasTags: boolean
}

/**
 * For each process, its `Removals` objects that have a backlog. The clock stands for the process, because each process
 * has one clock, even when a simulation runs several in one real process.
 */
const byProcess = new WeakMap<Clock, Set<Removals>>()

export class Removals {
  /** The ticket of the latest read. Its epoch distinguishes this store from other stores that the process uses. */
  lastTicket = ''
  /** Tracks whether the store answers writes. It learns from each attempt of a backlog. */
  readonly #writes: Outage
  readonly #ofProcess: Set<Removals>
  /** The backlogs that still have work. This object is in `#ofProcess` while it has any, or has `#clearedSinceLoss`. */
  readonly #pending = new Map<string, Pending>()
  /** By the id that each will have in `#pending`, oldest first. Empty unless `#pending` is full. */
  readonly #overflow = new Map<string, Overflow>()
  /** The caches that were cleared since a removal was last dropped. Undefined if none was ever dropped. */
  #clearedSinceLoss: Map<string, 'clearing' | 'cleared'> | undefined

  constructor(clock: Clock, writes: Outage) {
    this.#writes = writes
    this.#ofProcess = byProcess.get(clock) ?? new Set()
    byProcess.set(clock, this.#ofProcess)
  }

  /**
   * Returns a function that tells, from the ticket of a read's answer, whether that answer may be stale. Returns
   * undefined if the process has no pending removal. The removals of the process's other clients of the same store
   * count too.
   *
   * Call this before the read. A removal may be applied, and leave its backlog, while the old value is on its way.
   */
  staleTest(ctx: MethodContext, input: Input): ((ticket: string) => boolean) | undefined {
    if (this.#ofProcess.size === 0) return undefined
    const owners = [...this.#ofProcess].filter((removals) => removals.#concerns(input))
    return (ticket) => {
      const ofStore = owners.filter(({ lastTicket }) => ticket.startsWith(lastTicket.split('.')[0]!))
      // A client that has no ticket may belong to another store, whose cache this caller would not clear.
      for (const owner of ofStore) if (owner === this || owner.lastTicket !== '') owner.#repair(ctx, input)
      return ofStore.length > 0
    }
  }

  /** Waits for the next attempt to apply the pending removals of a cache. Returns undefined if there are none. */
  flush(name: string): Promise<unknown> | undefined {
    const rounds = this.#backlogsOf(name).map((backlog) => backlog.flush())
    for (const overflow of this.#overflow.values())
      if (overflow.name === name) rounds.push(overflow.round.promise)
    return rounds.length === 0 ? undefined : Promise.all(rounds)
  }

  /**
   * Adds a removal to its backlog, and settles with the next attempt to apply it. The caller may ignore a rejection.
   *
   * @throws `INVALID_OPTION`
   */
  add(ctx: MethodContext, input: Input, removal: Removal): Promise<void> {
    const store = storeOf(ctx.store, input)
    const id = JSON.stringify([callerKey(store), input.name])
    if (!this.#pending.has(id) && this.#pending.size >= MAX_BACKLOGS)
      return this.#addOverflow(ctx, store, id, input.name, removal)
    const backlog = this.#backlog(ctx, store, id, input.name)
    const sent = backlog.add(removal)
    // If all backlogs together take too much memory, replace this backlog's keys and tags with a clear of its cache.
    let bytes = 0
    for (const entry of this.#pending.values()) bytes += entry.backlog.bytes
    return bytes > BACKLOG.bytes ? backlog.add(CLEAR) : sent
  }

  /** Any overflow counts for all caches, because searching it would slow down each read. */
  #concerns({ name, key }: Input): boolean {
    if (this.#overflow.size > 0) return true
    if (this.#clearedSinceLoss !== undefined && this.#clearedSinceLoss.get(name) !== 'cleared') return true
    return this.#backlogsOf(name).some((backlog) => backlog.concerns(key))
  }

  #backlogsOf(cache: string): RemovalBacklog[] {
    return [...this.#pending.values()].filter(({ name }) => name === cache).map(({ backlog }) => backlog)
  }

  #addOverflow(ctx: MethodContext, store: Store, id: string, name: string, removal: Removal): Promise<void> {
    const overflow = this.#overflow.get(id) ?? {
      name,
      ctx,
      store,
      round: Promise.withResolvers<void>(),
      hasTags: false,
    }
    overflow.hasTags ||= removal.op === 'invalidate'
    if (this.#overflow.size < MAX_OVERFLOW) this.#overflow.set(id, overflow)
    if (!this.#overflow.has(id)) {
      const error = new ConcordError('OVERLOADED', 'too many removals from caches wait for the store')
      overflow.round.reject(error)
      if (this.#clearedSinceLoss === undefined) {
        ctx.log.warn(
          { err: error },
          'an invalidation was dropped: this process clears each cache before it reads it again',
        )
        ctx.onClose(() => void this.#ofProcess.delete(this))
      }
      this.#clearedSinceLoss = new Map()
    }
    overflow.round.promise.catch(() => undefined)
    return overflow.round.promise
  }

  /** Gives the place of a backlog that has ended to the oldest overflow. If the store is closing, drops them all. */
  #admitOverflow(): void {
    for (const [id, { ctx, store, name, round, hasTags }] of this.#overflow) {
      this.#overflow.delete(id)
      if (ctx.signal.aborted) {
        round.reject(ctx.signal.reason)
        if (this.#overflow.size === 0) ctx.log.warn({ cache: name }, GIVEN_UP)
        continue
      }
      const backlog = this.#backlog(ctx, store, id, name)
      // `RemovalBacklog.add` explains why a clear is not enough for tags.
      if (hasTags) void backlog.add({ op: 'invalidate', tags: [EVERY_TAG] })
      return round.resolve(backlog.add(CLEAR))
    }
  }

  /** After a removal was dropped, clears the cache that is being read. If that fails, the next read tries again. */
  #repair(ctx: MethodContext, input: Input): void {
    const { name } = input
    const cleared = this.#clearedSinceLoss
    if (cleared === undefined || cleared.has(name)) return
    // Forgetting a cache only causes another clear.
    if (cleared.size >= MAX_OVERFLOW) cleared.delete(cleared.keys().next().value!)
    cleared.set(name, 'clearing')
    storeOf(ctx.store, input)
      .caches.clear({ name })
      .then(
        () => cleared.set(name, 'cleared'),
        () => cleared.delete(name),
      )
  }

  /**
   * Returns the backlog with this id, and creates it if necessary. A backlog gives up at an error that is not
   * temporary. When the store closes, the backlog makes one last attempt.
   */
  #backlog(ctx: MethodContext, store: Store, id: string, name: string): RemovalBacklog {
    if (this.#pending.has(id)) return this.#pending.get(id)!.backlog
    const closed = new AbortController()
    const backlog = new RemovalBacklog(ctx.clock, {
      timeoutMs: Math.max(MIN_TIMEOUT_MS, limitsOf(store).timeoutMs),
      apply: (removal, timeoutMs) => {
        const options = { timeoutMs, signal: overriding(closed.signal) }
        return this.#writes.track(apply(store, { name, ...options }, removal))
      },
      givesUp(error) {
        const mayPass =
          isUnavailable(error) || (ConcordError.is(error) && (error.retryable || error.outcome === 'unknown'))
        if (mayPass && !ctx.signal.aborted) return false
        ctx.log.warn({ err: error, cache: name }, GIVEN_UP)
        return true
      },
      onEmpty: () => {
        removeOnClose()
        this.#pending.delete(id)
        this.#admitOverflow()
        if (this.#pending.size === 0 && this.#clearedSinceLoss === undefined) this.#ofProcess.delete(this)
      },
    })
    const removeOnClose = ctx.onClose(async () => {
      if (this.#pending.get(id)?.backlog !== backlog) return
      await withDeadline(
        ctx.clock,
        CLOSE_MS,
        Promise.allSettled([backlog.flush()]),
        () => closed.abort(ctx.signal.reason),
        { keepAlive: true },
      )
    })
    this.#pending.set(id, { name, backlog })
    this.#ofProcess.add(this)
    return backlog
  }
}

/** Returns the store, bound to the options of a call that can affect its permissions, such as the token. */
export function storeOf(store: Store, input: Input): Store {
  // An undefined token counts too, because it stands for an anonymous caller.
  const options = Object.entries(input).filter(
    ([name, value]) => name === 'token' || (value !== undefined && !NEUTRAL.has(name)),
  )
  return options.length === 0 ? store : store.with(Object.fromEntries(options))
}

/** The fields of an input that say nothing about who calls. */
const NEUTRAL: ReadonlySet<string> = new Set([
  'name',
  'key',
  'tags',
  'ttl',
  'ticket',
  'consistency',
  'timeoutMs',
  'signal',
])

async function apply(
  { caches }: Store,
  call: CallOptions & { name: string },
  removal: Removal,
): Promise<unknown> {
  try {
    if (removal.op === 'delete') return await caches.deleteMany({ ...call, keys: removal.keys })
    if (removal.op === 'invalidate') return await caches.invalidate({ ...call, tags: removal.tags })
    if (removal.op === 'cancel')
      return await caches.delete({ ...call, key: removal.key, writeId: removal.writeId })
  } catch (error) {
    // If a key is too large for any request, clear the whole cache instead. Throwing would make the backlog give up its
    // other removals too.
    if (!hasCode(error, 'VALUE_TOO_LARGE', 'BATCH_TOO_LARGE')) throw error
  }
  return caches.clear(call)
}
