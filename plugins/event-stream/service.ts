/** The service behind `db.plugin('event-stream')`. */
import {
  ConcordError,
  type Context,
  type Key,
  type PutResult,
  type Revision,
  type Store,
  type Value,
  type WriteOptions,
} from '../../core/plugin.ts'
import type { KeptVersions } from './keep/kept-versions.ts'
import type { Watch, WatchBatch, WatchOptions } from './methods.ts'
import type { WatchFigures, WatchStats } from './open-watches.ts'
import type { Watching } from './watching.ts'

/**
 * Delivers the same changes as `db.watch` to functions, and publishes events of the application. It has the
 * application's own permissions: with auth on, its calls need a `token`.
 */
export interface EventStream {
  /** While the plugin is off, `db.plugin('event-stream')` throws `PLUGIN_NOT_ENABLED`. */
  readonly enabled: true
  /**
   * Calls a function with each batch except those that only report the position, one at a time: the next batch
   * follows when the promise that it returned has resolved. If it throws, or its promise rejects, the error is
   * logged at level `error`, and the next batch follows all the same.
   */
  subscribe(fn: (batch: WatchBatch) => unknown, options?: WatchOptions): Subscription
  /** Without a function, it is like `db.watch`. */
  subscribe(options?: WatchOptions): Watch
  /**
   * Sends a value to all watchers of this key, on every node, without storing it: a `put` and a `delete` in one
   * change. Resolves when it is committed. Requires the permissions `read`, `write` and `delete` on the key.
   * It does not reach the subscribers of `db.subscribe`: use `db.publish` for those.
   *
   * @throws `CONFLICT` - the key exists. Otherwise like `db.put`.
   */
  publish(key: Key, value: Value, options?: WriteOptions): Promise<PutResult>
  /** Statistics of this node. */
  stats(): EventStreamStats
  /** Figures of this node, for metrics. */
  figures(): WatchFigures
}

/** The result of `stats`. */
export interface EventStreamStats extends WatchStats {
  /** Always true, like `enabled` of the service. */
  readonly enabled: true
  /**
   * Number of revisions that the slowest watch has not read yet, whether or not it selects their keys; 0 without a
   * watch. A batch or a transaction is one revision.
   */
  readonly backlog: number
  /**
   * Number of changes that have entered the stream on this node since its start, watched or not. `publish` makes two: a
   * `put` and a `delete`.
   */
  readonly published: number
}

type ServiceState = Watching & {
  readonly kept: KeptVersions
  readonly node: Pick<Context, 'state' | 'contactMs' | 'log' | 'space'>
}

const all = new WeakMap<EventStream, ServiceState>()

/** Internal state for the operations of the plugin; applications do not see it. */
export const watchingOf = (service: EventStream): ServiceState => all.get(service)!

export function serviceOf(store: Store, watching: ServiceState): EventStream {
  const service = Object.freeze<EventStream>({
    enabled: true,
    subscribe: ((first?: WatchOptions | ((batch: WatchBatch) => unknown), options?: WatchOptions) =>
      typeof first === 'function'
        ? subscribe(store, watching.node.log, first, options)
        : store.watch(first)) as EventStream['subscribe'],
    publish: (key: Key, value: Value, options?: WriteOptions) => publish(store, key, value, options),
    stats: () => ({
      enabled: true,
      ...watching.open.stats,
      backlog: watching.open.figures.lagRevisions,
      published: watching.changes.range.recorded,
    }),
    figures: () => watching.open.figures,
  })
  all.set(service, watching)
  return service
}

/**
 * Events of the application. They are committed as changes: every node receives them in order, and a resumed watch
 * receives them again.
 */
async function publish(store: Store, key: Key, value: Value, options?: WriteOptions): Promise<PutResult> {
  const { succeeded, revision } = await store.txn(
    {
      compare: [{ key, revision: 0 }],
      success: [
        { op: 'put', key, value },
        { op: 'delete', key },
      ],
    },
    options,
  )
  if (succeeded) return { revision }
  const text = `publish: the key ${JSON.stringify(key)} exists, and an event would delete it: use a key that is never stored`
  throw new ConcordError('CONFLICT', text, { retryable: false, details: { key } })
}

/** The result of `subscribe` with a function. */
export interface Subscription extends Disposable {
  /**
   * Revision of the last batch that the function has processed, from which to resume with `after`; undefined before
   * the first.
   */
  readonly revision: Revision | undefined
  /**
   * Resolves when the subscription has ended through `unsubscribe`, its signal, or the closing of the node. Rejects
   * if the subscription cannot start or continue, with the error that a loop over `db.watch` would throw. If you do
   * not handle it, it is an unhandled rejection of the application. The exception is `STOPPED` with
   * `details.reason`, such as `history-lost`, which is logged instead: after `db.on('restart')`, await `db.ready()`
   * and subscribe again.
   */
  readonly ended: Promise<void>
  /** Stops further calls of the function; a running call is completed. */
  unsubscribe(): void
}

/** Calls a function of the application with the batches of a watch. */
function subscribe(
  store: Store,
  log: Context['log'],
  fn: (batch: WatchBatch) => unknown,
  options?: WatchOptions,
): Subscription {
  const watch = store.watch(options)
  let revision: Revision | undefined
  const run = async (): Promise<void> => {
    for await (const batch of watch) {
      if (hasContent(batch)) await callSafely(fn, batch, log)
      revision = batch.revision
    }
  }
  const ended: Promise<void> = run().catch((error: unknown) => {
    if (options?.signal?.aborted === true) return
    if (!ConcordError.is(error) || error.code !== 'STOPPED') throw error
    if (error.details?.['reason'] === undefined) return
    // The store may go on after a failure that has a reason. A quiet end would leave the subscriber with stale data, and an
    // unhandled rejection would end an application that is about to recover.
    ended.catch(() => undefined)
    log.error(
      { err: error },
      "a subscription has ended with its node, and gets no more changes. Subscribe again after db.on('restart') and db.ready()",
    )
    throw error
  })
  const unsubscribe = (): void => void watch.return?.()
  return {
    get revision() {
      return revision
    },
    ended,
    unsubscribe,
    [Symbol.dispose]: unsubscribe,
  }
}

/** False for batches that only report the position of the watch. */
const hasContent = ({ changes, snapshot, leaderlessMs }: WatchBatch): boolean =>
  changes.length > 0 || snapshot !== undefined || leaderlessMs !== undefined

/** Logs an error of the function, which affects nothing else: whoever may write a key must not be able to end the process. */
async function callSafely(
  fn: (batch: WatchBatch) => unknown,
  batch: WatchBatch,
  log: Context['log'],
): Promise<void> {
  try {
    await fn(batch)
  } catch (error) {
    log.error({ err: error, revision: batch.revision }, 'the function of a subscription failed')
  }
}
