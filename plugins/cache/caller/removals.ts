/**
 * Keeps a cache from serving old values after a removal has failed. A removal is a delete of keys, an invalidation of
 * tags, or a clear. Suppose that the application updates a user, and `cache.delete('user:1')` fails because the store
 * is unreachable. When the store returns, it still has the old value.
 *
 * So writes.ts hands the failed removal to `Removals`, of which each node or client has one. The removal goes into a
 * backlog (`RemovalBacklog`), which repeats it in the background. Until it has been applied, the reads of this process
 * that it may concern count as misses. Normally there is one backlog for each cache and access token, because a removal
 * must be repeated with the permissions of its caller.
 *
 * The answer to a read has a "ticket", a string that is empty or has the form `EPOCH.REVISION`. The epoch is a number
 * that normally differs between stores, so this file uses it to tell whether two clients talk to the same store.
 */
import { overriding } from '../../../core/base/joined-signal.ts'
import { limitsOf } from '../../../engine/private-interfaces/call-limits.ts'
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

/**
 * The maximum number of backlogs that are for one cache and one token. Beyond it, a removal that has no backlog yet
 * goes into one that clears all caches: see `add`.
 */
const MAX_BACKLOGS = 1024
const MIN_TIMEOUT_MS = 5000
/** How long `close()` waits for the last attempt. */
const CLOSE_MS = 1000
const CLEAR: Removal = { op: 'clear' }

interface Pending {
  /** The name of the cache; undefined if the backlog clears all caches. */
  readonly name: string | undefined
  readonly backlog: RemovalBacklog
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
  /** The backlogs that still have work. This object is in `#ofProcess` exactly while this map is not empty. */
  readonly #pending = new Map<string, Pending>()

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
  staleTest({ name, key }: Input): ((ticket: string) => boolean) | undefined {
    if (this.#ofProcess.size === 0) return undefined
    const owners = [...this.#ofProcess].filter((removals) =>
      removals.#backlogsOf(name).some((backlog) => backlog.concerns(key)),
    )
    return (ticket) => owners.some(({ lastTicket }) => ticket.startsWith(lastTicket.split('.')[0]!))
  }

  /** Waits for the next attempt to apply the pending removals of a cache. Returns undefined if there are none. */
  flush(name: string): Promise<unknown> | undefined {
    const backlogs = this.#backlogsOf(name)
    return backlogs.length === 0 ? undefined : Promise.all(backlogs.map((backlog) => backlog.flush()))
  }

  /**
   * Adds a removal to its backlog, and settles with the next attempt to apply it. The caller may ignore a rejection.
   *
   * @throws `INVALID_OPTION`
   */
  add(ctx: MethodContext, input: Input, removal: Removal): Promise<void> {
    const store = storeOf(ctx.store, input)
    const id = JSON.stringify([callerKey(store), input.name])
    if (!this.#pending.has(id) && this.#pending.size >= MAX_BACKLOGS) {
      // There are too many backlogs, so clear all caches instead, with one backlog for each token. From twice the limit
      // on, all further tokens share one backlog, which has the permissions of the first of them.
      const owner = this.#pending.size < 2 * MAX_BACKLOGS ? callerKey(store) : ''
      return this.#backlog(ctx, store, owner, undefined).add(CLEAR)
    }
    const backlog = this.#backlog(ctx, store, id, input.name)
    const sent = backlog.add(removal)
    // If all backlogs together take too much memory, replace this backlog's keys and tags with a clear of its cache.
    let bytes = 0
    for (const entry of this.#pending.values()) bytes += entry.backlog.bytes
    return bytes > BACKLOG.bytes ? backlog.add(CLEAR) : sent
  }

  #backlogsOf(cache: string): RemovalBacklog[] {
    return [...this.#pending.values()]
      .filter(({ name = cache }) => name === cache)
      .map(({ backlog }) => backlog)
  }

  /**
   * Returns the backlog with this id, and creates it if necessary. A backlog gives up at an error that is not
   * temporary. When the store closes, the backlog makes one last attempt.
   */
  #backlog(ctx: MethodContext, store: Store, id: string, name: string | undefined): RemovalBacklog {
    if (this.#pending.has(id)) return this.#pending.get(id)!.backlog
    const closed = new AbortController()
    const warn = (err: unknown): void =>
      ctx.log.warn(
        { err, cache: name },
        'an invalidation was given up: the cache may hold old values until it is cleared',
      )
    const backlog = new RemovalBacklog(ctx.clock, {
      timeoutMs: Math.max(MIN_TIMEOUT_MS, limitsOf(store).timeoutMs),
      apply: (removal, timeoutMs) => {
        const options = { timeoutMs, signal: overriding(closed.signal) }
        return this.#writes.track(
          name === undefined ? clearAll(store, options) : apply(store, { name, ...options }, removal),
        )
      },
      givesUp(error) {
        const mayPass =
          isUnavailable(error) || (ConcordError.is(error) && (error.retryable || error.outcome === 'unknown'))
        if (mayPass && !ctx.signal.aborted) return false
        warn(error)
        return true
      },
      onEmpty: () => {
        removeOnClose()
        this.#pending.delete(id)
        if (this.#pending.size === 0) this.#ofProcess.delete(this)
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

/** Clears every cache that the caller is permitted both to read and to clear. */
async function clearAll({ caches }: Store, options: CallOptions): Promise<void> {
  for (const { name } of (await caches.list({ ...options, consistency: 'leader' } as CallOptions)).caches) {
    await caches.clear({ name, ...options }).catch((error: unknown) => {
      if (!hasCode(error, 'FORBIDDEN')) throw error
    })
  }
}
