/** The failed removals of one node or client. They are repeated in the background, and until then reads of this process miss. */
import { limitsOf } from '../../../core/base/private/call-limits.ts'
import { BACKLOG, type Removal, RemovalBacklog } from '../../../core/base/removal-backlog.ts'
import {
  type CallOptions,
  type Clock,
  ConcordError,
  type MethodContext,
  type Store,
  callerKey,
  withDeadline,
} from '../../../core/plugin.ts'
import { hasCode, isUnavailable } from '../error-kinds.ts'
import type { Input } from './input.ts'
import type { Outage } from './outage.ts'

/** Maximum number of backlogs, each for one cache and one token. Beyond it, a token gets a single backlog that clears all caches. */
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

/** The `Removals` of each process that have a backlog. A process, real or simulated, has one clock. */
const byProcess = new WeakMap<Clock, Set<Removals>>()

export class Removals {
  /** The latest ticket that the store has given. Its epoch tells this store from others in the process. */
  lastTicket = ''
  readonly #writes: Outage
  readonly #ofProcess: Set<Removals>
  readonly #pending = new Map<string, Pending>()

  constructor(clock: Clock, writes: Outage) {
    this.#writes = writes
    this.#ofProcess = byProcess.get(clock) ?? new Set()
    byProcess.set(clock, this.#ofProcess)
  }

  /**
   * Must be called before a read. Returns a function that takes the ticket of the answer, and tells whether the answer may be stale;
   * undefined if no removal is pending. The removals of the other clients and handles of the process count, too.
   */
  staleTest({ name, key }: Input): ((ticket: string) => boolean) | undefined {
    if (this.#ofProcess.size === 0) return undefined
    const owners = [...this.#ofProcess].filter((one) =>
      one.#backlogsOf(name).some((each) => each.concerns(key)),
    )
    return (ticket) => owners.some(({ lastTicket }) => ticket.startsWith(lastTicket.split('.')[0]!))
  }

  /** Settles with the next attempt to apply the removals of a cache; undefined if there are none. */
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
      // From twice the limit on, all further tokens share one backlog, which has the rights of the first of them.
      const owner = this.#pending.size < 2 * MAX_BACKLOGS ? callerKey(store) : ''
      return this.#backlog(ctx, store, owner, undefined).add(CLEAR)
    }
    const backlog = this.#backlog(ctx, store, id, input.name)
    const sent = backlog.add(removal)
    let bytes = 0
    for (const each of this.#pending.values()) bytes += each.backlog.bytes
    return bytes > BACKLOG.bytes ? backlog.add(CLEAR) : sent
  }

  #backlogsOf(cache: string): RemovalBacklog[] {
    return [...this.#pending.values()]
      .filter(({ name = cache }) => name === cache)
      .map(({ backlog }) => backlog)
  }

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
        const options = { timeoutMs, signal: closed.signal }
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

/** The store with those options of a call that can decide its rights, such as the token. */
export function storeOf(store: Store, input: Input): Store {
  const options = Object.entries(input).filter(([name, value]) => value !== undefined && !NEUTRAL.has(name))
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
    // One key that no request can carry must not end the other removals.
    if (!hasCode(error, 'VALUE_TOO_LARGE', 'BATCH_TOO_LARGE')) throw error
  }
  return caches.clear(call)
}

async function clearAll({ caches }: Store, options: CallOptions): Promise<void> {
  for (const { name } of (await caches.list({ ...options, consistency: 'leader' } as CallOptions)).caches) {
    await caches.clear({ name, ...options }).catch((error: unknown) => {
      if (!hasCode(error, 'FORBIDDEN')) throw error
    })
  }
}
