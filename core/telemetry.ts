/**
 * Lets plugins and monitoring code observe what a node does, such as calls, writes to its log and snapshots. The main
 * part of this file is `TelemetryEvents`, the catalogue of core's events with their payloads. The emitter is at the
 * end.
 *
 * Each node has its own emitter, which `createTelemetry` makes when the node opens. Plugins subscribe to it through
 * `ctx.telemetry`. The same events are also published on `node:diagnostics_channel`, in the channel `concord.<event>`.
 * All nodes of a process share those channels, so each message names its node.
 *
 * A payload must not contain a stored value, a token or a secret. Building a payload has a cost, so the code that emits
 * an event usually first checks `isWanted`.
 *
 * Terms in the catalogue:
 *
 * - A command is the encoded form of a write. An entry of the Raft log holds a batch of commands.
 * - A turn is one round of the node's work, in which it hands the commands that it has gathered to the log.
 * - A slice is a plugin's part of the replicated state machine.
 * - A stream is a call that returns its records one by one, such as a watch.
 */
import { channel, type Channel } from 'node:diagnostics_channel'
import type { ErrorCode } from './errors.ts'
import type { FinishedCall } from './api/finished-call.ts'
import type { Caller } from './api/hook-events.ts'
import type { Consistency, Revision } from './api/types.ts'
import type { Tracer } from './tracing.ts'

/** How an operation ended. `code` is set exactly when `result` is `error`. */
interface Ended {
  /** Milliseconds, fractional. */
  readonly durationMs: number
  readonly result: 'ok' | 'error'
  readonly code?: ErrorCode | 'ABORT_ERR' | undefined
}

interface KeyRead extends Ended {
  readonly key: string
  readonly consistency: Consistency
}

interface KeyWrite extends Ended {
  readonly key: string
}

/**
 * A call of `putIf` or `deleteIf`. The two fields tell which kind of condition the caller gave. Both are false for the
 * other kinds, `ifRevision` and `ifAbsent`.
 */
interface ConditionalWrite extends KeyWrite {
  /** Whether the call has the option `condition`, a function that decides whether to write. */
  readonly hasCondition: boolean
  /** Whether the call has the option `expected`, the value that the key must have. */
  readonly hasExpected: boolean
}

/** Codes of invalid HTTP requests, where the store has no code for the error. */
export type RequestCode = 'INVALID_REQUEST' | 'PAYLOAD_TOO_LARGE' | 'UNSUPPORTED_MEDIA_TYPE'

interface ManyWrites extends Ended {
  readonly batchSize: number
}

/**
 * The catalogue of events. An `api.*` event is named after a method of the store, in snake case, as in the metrics.
 *
 * Plugins, including the built-in ones, add their own events with
 * `declare module 'concord-kv/plugin' { interface TelemetryEvents { … } }`.
 */
export interface TelemetryEvents {
  // The node that receives a call emits `call.started` and `call.finished` for it. This applies to the operations of
  // the store, of the cluster, and of plugins.
  /** `call` is an id that the events of one call share. It is different for each call on this node. */
  'call.started': { readonly call: number; readonly operation: string; readonly caller: Caller }
  /**
   * A stream has produced its first record, `durationMs` after the call began. The stream's whole lifetime is reported
   * in `call.finished`. Not emitted for `db.entries()`.
   */
  'call.opened': {
    readonly call: number
    readonly operation: string
    readonly caller: Caller
    readonly durationMs: number
  }
  /** Also emitted for calls that were refused. A stream has finished when its reader stops reading it. */
  'call.finished': FinishedCall

  // The node that receives a call of the store emits one of these events when the call has ended.
  /** `put`. `hasTtl` says whether the call gave a TTL, and `compressed` whether the value was stored compressed. */
  'api.put': KeyWrite & { readonly hasTtl: boolean; readonly compressed: boolean }
  /** `get`, whatever its consistency. */
  'api.get': KeyRead
  /** `getEntry`. */
  'api.get_with_ttl': KeyRead
  /** `ttl`. */
  'api.ttl': KeyRead
  /** `delete`, whether or not the key existed. */
  'api.delete': KeyWrite
  /** `touch`, whether or not the key existed. */
  'api.touch': KeyWrite
  /** `increment`. */
  'api.increment': KeyWrite
  /** `putIf`. The `result` is `ok` even if the condition did not hold. */
  'api.put_if': ConditionalWrite
  /** `deleteIf`. The `result` is `ok` even if the condition did not hold. */
  'api.delete_if': ConditionalWrite
  /** `putMany`. */
  'api.put_many': ManyWrites
  /** `deleteMany`. */
  'api.delete_many': ManyWrites
  /** `touchMany`. */
  'api.touch_many': ManyWrites
  /** `getMany`. */
  'api.get_many': ManyWrites & { readonly consistency: Consistency }
  /** `attempts`: how often a transaction function ran; 1 for a transaction given as data. */
  'api.txn': Ended & { readonly attempts: number }
  /** An entry of the log has been applied. Emitted on every node, and again when a restart replays the entry. */
  'operation.apply': {
    readonly index: number
    readonly durationMs: number
    /** Number of commands in the entry, which contains all calls that were gathered in one turn. */
    readonly commands: number
    /** Number of commands of each kind: `put`, `delete`, `batch`, `txn` and others. */
    readonly kinds: ReadonlyMap<string, number>
    readonly bytes: number
    readonly replay: boolean
    /** As in `log.append`. */
    readonly traces: readonly string[]
  }
  /** This node's role, term or leader has changed. `role` and `leader` are as in `Status`. */
  'state.change': { readonly role: string; readonly term: number; readonly leader: string | null }
  /**
   * This node has learned the members of the cluster. Every node emits this at its start, and after each change,
   * whether an operator or the cluster itself made the change. The lists hold ids, as in `Member.id`.
   */
  'members.change': { readonly voters: readonly string[]; readonly learners: readonly string[] }
  /** Emitted every ten seconds, while it has listeners. `keys` counts users' keys, but not plugins' keys. */
  'cluster.status': {
    readonly keys: number
    /** Estimated memory of the keys, values and indexes, in bytes: `memory.usedBytes` of `db.status()`. */
    readonly memoryBytes: number
    readonly revision: Revision
    readonly memberCount: number
    readonly commitIndex: number
    readonly appliedIndex: number
    readonly isLeader: boolean
  }
  /**
   * The voters have compared hashes of their data at the log index `index`, and the hashes differ. This is an alarm,
   * whichever voter is right. `own` is this node's hash. `hashes` lists the hash of each voter that reported in time.
   */
  'state.differs': {
    readonly index: number
    readonly own: string
    readonly hashes: readonly (readonly [id: string, hash: string])[]
  }
  /** The event loop of this process was blocked for this long. */
  'node.stall': { readonly durationMs: number }
  /** One per `expire` command that this node proposed as leader. */
  'ttl.cleanup': { readonly durationMs: number; readonly deletedCount: number }
  /** This node has written a snapshot of its own state, up to `index`. */
  'snapshot.created': { readonly index: number; readonly sizeBytes: number; readonly durationMs: number }
  /** This node has loaded its state from its own snapshot, at its start. */
  'snapshot.loaded': { readonly index: number; readonly sizeBytes: number; readonly durationMs: number }
  /** This node has applied the restore of a backup. `removed` and `restored` count users' keys. */
  'state.restored': {
    readonly index: number
    readonly revision: number
    readonly removed: number
    readonly restored: number
    /** Keys that were left out because their TTL had ended since the backup. */
    readonly expired: number
    /** This node had already applied the restore before it restarted. */
    readonly replay: boolean
  }
  /** A leader's snapshot has replaced this node's state, while the node was running. */
  'snapshot.installed': { readonly index: number; readonly sizeBytes: number; readonly durationMs: number }
  /**
   * If `isFull` is true, the volume has no space for the log, and new writes are refused. If it is false, there is
   * space again.
   */
  'storage.space': { readonly isFull: boolean }
  /**
   * This node has written to its log. `durationMs` is the time until the write was as durable as configured. In the
   * mode `always`, that includes an fsync. `lastIndex` is the index of the last entry written, or 0 if the write held
   * only a term or a vote.
   */
  'log.append': {
    readonly entries: number
    readonly lastIndex: number
    readonly bytes: number
    readonly durationMs: number
    /** The W3C `traceparent` values of the calls whose commands are in these entries, without duplicates. */
    readonly traces: readonly string[]
  }
  /**
   * A follower has forwarded its callers' commands to the leader. `durationMs` is the time until the leader answered
   * with their positions in the log.
   */
  'log.forward': {
    /** Id of the leader, as in `Member`. */
    readonly leader: string
    readonly bytes: number
    readonly durationMs: number
    /**
     * Whether the leader has accepted the commands. If not, they wait for the next leader, or their callers get an
     * unknown outcome.
     */
    readonly isTaken: boolean
    /** As in `log.append`. */
    readonly traces: readonly string[]
  }
  /**
   * An entry with commands has been committed. Only the leader that appended the entry emits this. `durationMs` is the
   * time until a quorum had the entry on disk.
   */
  'log.commit': {
    readonly index: number
    readonly term: number
    readonly bytes: number
    readonly durationMs: number
    /** As in `log.append`. */
    readonly traces: readonly string[]
  }
  /**
   * A follower has stored an entry with commands on disk, `durationMs` after the entry was appended. The leader that
   * appended the entry emits this once for each follower, unless the follower is more than 1024 entries behind.
   *
   * The event comes before `log.commit` for the followers that formed the quorum, and after it for slower followers.
   */
  'log.replicate': {
    /** Id of the follower, as in `Member`. */
    readonly follower: string
    readonly index: number
    readonly term: number
    readonly durationMs: number
  }
  /**
   * A read had to wait until the leader confirmed, with a round of heartbeats, that it still leads (Raft's ReadIndex).
   * `durationMs` is the time until this node could answer the read.
   */
  'read.confirmed': { readonly consistency: 'leader' | 'strong'; readonly durationMs: number }
  /**
   * This node has sent its response to a request from another process, over HTTP or `connect`. The fields are the sizes
   * of the request and of the response (over HTTP, of their bodies). For a stream over HTTP, `sentBytes` counts
   * everything that the stream has sent. Not emitted for health checks and requests for metrics.
   */
  'request.answered': { readonly receivedBytes: number; readonly sentBytes: number }
  /**
   * A limit has refused a client before its request became a call. `reason` names the limit:
   *
   * - `connections`: the node's maximum number of clients.
   * - `requests`: the node's maximum number of concurrent requests.
   * - `rate`, `streams`: a limit for this one client.
   */
  'request.limited': { readonly reason: 'connections' | 'requests' | 'rate' | 'streams' }
  /**
   * An HTTP route has refused the input of a request. The request never became a call, so it has no `call.finished`.
   * The event never contains the input. Not emitted for health checks and requests for metrics.
   */
  'request.refused': {
    /** Method and path as declared: `PUT /kv/:key`. */
    readonly route: string
    readonly code: ErrorCode | RequestCode
    /** `token:ID`, if this node knows the token. Its permissions have not been checked. */
    readonly actor: string | undefined
  }
  /** A certificate came into use, at the start or as a replacement. `endsAtMs`: when it expires, in ms since 1970. */
  'certificate.loaded': { readonly use: 'peers' | 'http'; readonly endsAtMs: number }
  /**
   * A plugin's hook, listener or slice has thrown, or one of its lifecycle steps has failed. The event is emitted each
   * time, although only the first failure is logged. For a slice, `hook` is `slice.apply`, `slice.configure`,
   * `slice.change` or `slice.expire`.
   */
  'plugin.failed': { readonly plugin: string; readonly hook: string; readonly message: string }
  /** A plugin's hook was slow. The event is emitted each time, although the problem is logged only once. */
  'plugin.slow': { readonly plugin: string; readonly hook: string; readonly durationMs: number }
}

/** All event names, including those of plugins. */
export type TelemetryName = keyof TelemetryEvents & string

/** What subscribers of the diagnostics channel `concord.<event>` receive. */
export type Published<E extends TelemetryName = TelemetryName> = TelemetryEvents[E] & {
  /** The node that emitted the event: a process can have several. */
  readonly node: string
}

/** A handle for emitting one kind of event. Look it up once and keep it: `if (event.isWanted) event.emit({ … })`. */
export interface TelemetryEvent<P> {
  /** Whether it has listeners. Check it first, because building a payload has a cost. */
  readonly isWanted: boolean
  /** Calls every listener, synchronously. */
  emit(payload: P): void
}

/** Telemetry as a plugin gets it. Its subscriptions end when the plugin is closed. */
export interface PluginTelemetry {
  /** Returns the same object for the same name. */
  event<E extends TelemetryName>(name: E): TelemetryEvent<TelemetryEvents[E]>
  /**
   * `fn` is called synchronously; if it throws, the error is counted and reported once. Returns a function that
   * unsubscribes.
   */
  on<E extends TelemetryName>(name: E, fn: (payload: TelemetryEvents[E]) => void): () => void
  /**
   * Like `on`, but queues the events and calls `fn` a moment later, so that the store's callers can continue first.
   * `fn` does not run in their async context. If 1,024 events are queued, they are delivered at once.
   *
   * Returns a function that delivers all queued events now. Call it before you read the data that `fn` collects.
   */
  onLater<E extends TelemetryName>(name: E, fn: (payload: TelemetryEvents[E]) => void): () => void
  /**
   * Makes `tracer` the node's tracer, which follows individual calls. Allowed only during `setup`.
   *
   * @throws `PLUGIN_INVALID` - another plugin has registered a tracer already.
   */
  trace(tracer: Tracer): void
  /** The tracer that a plugin has registered with `trace`, if any. It is known from `onReady` on. */
  readonly tracer: Tracer | undefined
}

/** One event as core emits it. */
export interface CoreEvent<P> extends TelemetryEvent<P> {
  /**
   * Emits many events of this kind at once. Each `TimedListener` is called once, with all payloads. This exists because
   * the running time of plugins' listeners is measured, and reading the clock for each event would cost as much as all
   * the other work. Listeners may keep the array, so it must not change afterwards.
   *
   * @param atMs the present time on the monotonic clock, which the caller has just read.
   */
  emitAll(payloads: readonly P[], atMs: number): void
}

/**
 * A listener that measures its own running time. Each listener passes its end time on as the start time of the next,
 * which saves a reading of the clock.
 *
 * @param atMs the present time on the monotonic clock, or NaN if the clock has not just been read.
 * @returns the time after the last event was handled, or NaN if the listener has not read the clock.
 */
export type TimedListener<P> = (payloads: readonly P[], atMs: number) => number

/** A node's emitter, as core uses it. Plugins get `PluginTelemetry` instead. */
export interface Telemetry {
  /** The tracer of the plugin that traces calls. */
  tracer: Tracer | undefined
  event<E extends TelemetryName>(name: E): CoreEvent<TelemetryEvents[E]>
  /**
   * Subscribes `fn`, and returns a function that unsubscribes. Nothing here catches errors, so `fn` must not throw. A
   * plugin's function has to be wrapped first.
   */
  on<E extends TelemetryName>(name: E, fn: (payload: TelemetryEvents[E]) => void): () => void
  /** Like `on`, for a plugin's listener that has been wrapped to catch its errors and measure its running time. */
  onTimed<E extends TelemetryName>(name: E, fn: TimedListener<TelemetryEvents[E]>): () => void
}

/** The emitter of one node. */
export function createTelemetry(node: string): Telemetry {
  const emitters = new Map<string, Emitter>()
  const event = (name: string): Emitter => emitters.getOrInsertComputed(name, () => new Emitter(name, node))
  return {
    tracer: undefined,
    event: (name) => event(name),
    on: (name, fn) =>
      event(name).add((payloads) => {
        for (const payload of payloads) (fn as (payload: object) => void)(payload)
        return NaN
      }),
    onTimed: (name, fn) => event(name).add(fn as Listener),
  }
}

type Listener = TimedListener<object>

class Emitter implements CoreEvent<object> {
  readonly #node: string
  readonly #channel: Channel
  /** The array is replaced, never changed, so a listener can unsubscribe while `emitAll` iterates. */
  #listeners: readonly Listener[] = []

  constructor(name: string, node: string) {
    this.#node = node
    this.#channel = channel(`concord.${name}`)
  }

  get isWanted(): boolean {
    return this.#listeners.length > 0 || this.#channel.hasSubscribers
  }

  emit(payload: object): void {
    this.emitAll([payload], NaN)
  }

  emitAll(payloads: readonly object[], atMs: number): void {
    let nowMs = atMs
    for (const listener of this.#listeners) nowMs = listener(payloads, nowMs)
    if (!this.#channel.hasSubscribers) return
    for (const payload of payloads) this.#channel.publish({ node: this.#node, ...payload })
  }

  add(listener: Listener): () => void {
    // The wrapper gives each subscription its own identity, even if the same function is added twice.
    const entry: Listener = (payloads, atMs) => listener(payloads, atMs)
    this.#listeners = [...this.#listeners, entry]
    return () => {
      this.#listeners = this.#listeners.filter((otherEntry) => otherEntry !== entry)
    }
  }
}
