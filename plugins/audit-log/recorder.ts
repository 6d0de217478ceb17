/**
 * Decides which calls get an entry in the audit log, and collects those entries in batches. This runs on the node's
 * thread, where any work delays other calls. So the recorder only gathers the data. It hands each batch to the queue,
 * which passes it to the writer, and the writer formats and stores the entries, normally on another thread.
 *
 * Writes, refused calls and downloads of backups get an entry. All other calls are reads, and are sampled: with
 * `reads: 0.25`, every fourth one is logged. Publishing on a channel is logged only with the option `messages`, or if
 * it fails.
 *
 * If the writer cannot keep up and the queue is full, new entries are dropped and counted. Once there is room again, an
 * entry `audit.lost` records their number.
 *
 * The node reports most calls to the recorder some time after they have ended. An entry that is not about a call, such
 * as a change of members, could overtake them. So the recorder first asks for the outstanding reports (`catchUp`).
 */
import { channelOfKey } from '../../engine/helpers/message-keys.ts'
import type { Clock, TelemetryEvents, Timer } from '../../engine/plugin.ts'
import { EmptyReleases } from './empty-releases.ts'
import { hasKeyAsTarget } from './targets.ts'
import { nameAsText } from './text.ts'
import { BatchBuilder, type Extra, type Keys, type Kind, OWN, type Trace, shortened } from './writer/batch.ts'
import type { LogQueue } from './writer/log-queue.ts'
import type { Losses } from './writer/losses.ts'

export type Finished = TelemetryEvents['call.finished']

/** Maximum time an entry waits for its batch to fill, in milliseconds. */
const GATHER_MS = 20
/** The error that `#wallMsAt` tolerates in its measurement of `#aheadMs`, in milliseconds. */
const JITTER_MS = 10
/** Maximum number of entries in a batch. */
const MAX_ENTRIES = 4096
/** Approximate size at which a batch is sent, in bytes. */
const MAX_BYTES = 1024 * 1024
/** Estimated memory that an entry takes until it is written, without its keys, in bytes. */
const ENTRY_BYTES = 256

/** What precedes the id in the name of a caller that has a token. */
const TOKEN = 'token:'

/** Error codes of refused calls. These have an entry even if they are reads. */
const REFUSALS: ReadonlySet<string> = new Set([
  'UNAUTHORIZED',
  'FORBIDDEN',
  'RIGHTS_CHANGED',
  'INVALID_KEY',
  'INVALID_VALUE',
  'INVALID_TTL',
  'INVALID_OPTION',
  'INVALID_ARGUMENT',
  'VALUE_TOO_LARGE',
  'BATCH_TOO_LARGE',
])

/** Reads that always have an entry, whatever `reads` is, because they return all keys and values. */
const EXPORTS: ReadonlySet<string> = new Set(['backup.download'])

/** The operations that publish a message on a channel. */
const PUBLISHING: ReadonlySet<string> = new Set(['pubsub.publish', 'pubsub.send'])

export interface RecorderOptions {
  readonly queue: LogQueue
  /** Fraction of the reads that is logged, 0 to 1. */
  readonly reads: number
  /** Whether each published message is logged. */
  readonly messages: boolean
  /** Whether keys are logged in plain text. */
  readonly plainKeys: boolean
  readonly clock: Clock
  /** Counts the lost entries, and knows how many of them the log has not reported yet. */
  readonly losses: Losses
  /** Returns the trace context of the call whose event is being handled. */
  readonly trace: () => Trace | undefined
  /** Returns the name of the token with this id, if it is known. */
  readonly nameOfToken: (id: string) => string | undefined
  /** Calls `finished` for calls that have ended and are not recorded yet. */
  readonly catchUp: () => void
}

/**
 * Whether a call may have a trace context, which gives its entry a trace id. Such a call has to be recorded at once,
 * while that context is still active. Other calls are recorded later, outside of their context.
 */
export const mayHaveTrace = ({ trace, code, isRefused }: Finished): boolean =>
  trace !== undefined || isRefused === true || code !== 'OK'

export class Recorder {
  readonly #options: RecorderOptions
  readonly #batch = new BatchBuilder(MAX_ENTRIES)
  readonly #emptyReleases = new EmptyReleases()
  /** Estimated memory of the entries in the batch, without their keys. */
  #bytes = 0
  /** When the last call ended, by the monotonic clock. */
  #endedMs = NaN
  /** `#endedMs` converted to the wall clock. It is cached because many calls end at the same moment. */
  #endedAtMs = 0
  /** The wall clock minus the monotonic clock. It changes when the wall clock is set. */
  #aheadMs = NaN
  /** The result of the last `#kindOf`. */
  #last: Kind | undefined
  #timer: Timer | undefined
  /**
   * Each read that is subject to sampling adds `reads` to this sum. When the sum reaches 1, that read is logged, and
   * the sum is reduced by 1.
   */
  #readShare = 0
  /** Resolves when the current batch is written, or cannot be written. */
  #written: Promise<void> | undefined
  /**
   * Called when the current batch has been sent. It makes `#written` resolve once the queue is done with that batch.
   */
  #send: (() => void) | undefined

  constructor(options: RecorderOptions) {
    this.#options = options
  }

  /** Records a call that has ended. */
  finished(ended: Finished): void {
    const isEmptyRelease = this.#emptyReleases.test(ended)
    const call = this.#unlessMessage(ended)
    if (call === undefined) return
    // A successful `db.audit.log` has already added the application's entry, and needs no second one.
    if (call.operation === 'audit.log' && call.code === 'OK') return
    // Some actions take several calls, such as one for each part of a file. Log only the last call, or one that fails.
    if (call.isPart === true && call.code === 'OK') return
    let sampled = 1
    if (call.effect === 'read' && !REFUSALS.has(call.code) && !EXPORTS.has(call.operation)) {
      sampled = this.#options.reads
      this.#readShare += sampled
      if (this.#readShare < 1) return
      this.#readShare -= 1
    }
    if (!this.#hasRoom()) return
    const target = nameAsText(call.target)
    // The writer makes pseudonyms only of keys, so a target that needs one is passed as the entry's key.
    const isTargetHidden = target !== undefined && !this.#options.plainKeys && hasKeyAsTarget(call.operation)
    const kind = this.#kindOf(call, isTargetHidden ? undefined : target, isEmptyRelease)
    const { changedKeys, prefix, revision = 0, endedMs } = call
    // A user who searches for a key takes an entry with a revision for a change of that key. So such an entry leaves out
    // the keys that the call has named, but not changed.
    const namedKeys = call.keys ?? (isTargetHidden ? target : undefined)
    const keys = revision === 0 ? namedKeys : (changedKeys ?? namedKeys)
    if (endedMs !== this.#endedMs) {
      this.#endedMs = endedMs
      this.#endedAtMs = this.#wallMsAt(endedMs)
    }
    const trace = mayHaveTrace(call) ? this.#options.trace() : undefined
    const metadata = sampled === 1 ? undefined : `{"sampled":${sampled}}`
    const hasExtra = trace !== undefined || metadata !== undefined || prefix !== undefined
    const extra = hasExtra ? { trace, metadata, prefix: prefix && shortened(prefix) } : undefined
    this.#append(kind, this.#endedAtMs, revision, keys, extra)
  }

  /**
   * Keeps a published message from being logged twice. Returns the call to log, or undefined for none. Calls that have
   * nothing to do with publishing are returned unchanged.
   *
   * Publishing is reported as two calls:
   * - The outer call, such as `pubsub.publish`. It is logged only if it fails.
   * - The write to the store, whose `within` names the outer call. It is logged only if it succeeds and the option
   *   `messages` is set. Its entry has the operation `publish`, and the channel as its key.
   */
  #unlessMessage(call: Finished): Finished | undefined {
    const { operation, within = '', code, keys } = call
    if (PUBLISHING.has(operation)) return code === 'OK' ? undefined : call
    if (!PUBLISHING.has(within)) return call
    if (code !== 'OK' || !this.#options.messages) return undefined
    const channel = channelOfKey(keys![0]!)
    return { ...call, operation: 'publish', within: undefined, keys: channel, changedKeys: undefined }
  }

  /** Adds an entry that does not describe a call. */
  add(kind: Kind, keys: Keys, extra: Extra | undefined): void {
    this.#options.catchUp()
    if (!this.#hasRoom()) return
    const namedKind = { ...kind, tokenName: this.#tokenNameOf(kind.user) }
    this.#append(namedKind, this.#options.clock.wallMs(), 0, keys, extra)
  }

  /** Like `add`, with the trace context in which this is called. */
  addTraced(kind: Kind, keys: Keys, extra: Extra | undefined): void {
    const trace = this.#options.trace()
    this.add(kind, keys, trace === undefined ? extra : { ...extra, trace })
  }

  /** Adds an entry `audit.lost` with the number of unreported losses, if there are any and the queue has room. */
  recordLosses(): void {
    this.#options.catchUp()
    this.#appendLosses()
  }

  /**
   * Resolves when all entries so far are written, or cannot be written. Sends the current batch without waiting for it
   * to fill.
   */
  settled(): Promise<void> {
    const { clock, queue, catchUp } = this.#options
    catchUp()
    if (this.#batch.length === 0) return queue.written()
    this.#written ??= new Promise((resolve) => {
      this.#send = () => void queue.written().then(resolve)
      clock.soon(() => this.flush())
    })
    return this.#written
  }

  /** Sends all entries so far to the writer. */
  flush(): void {
    this.#options.catchUp()
    this.#sendBatch()
  }

  #sendBatch(): void {
    const { clock, queue } = this.#options
    clock.cancel(this.#timer)
    this.#timer = undefined
    if (this.#batch.length === 0) return
    const batch = this.#batch.take()
    const bytes = this.#bytes + batch.keyBytes
    this.#bytes = 0
    queue.send(batch, bytes)
    this.#send?.()
    this.#send = this.#written = undefined
  }

  /**
   * Converts an earlier time of the monotonic clock to the wall clock. The present time would not do, because a call
   * may have ended long before it is recorded.
   */
  #wallMsAt(monotonicMs: number): number {
    const { clock } = this.#options
    const aheadMs = clock.wallMs() - clock.monotonicMs()
    // Most measurements are slightly too low, because the wall clock has only whole milliseconds. So `#aheadMs` is
    // replaced in only three cases:
    // - The new measurement is higher.
    // - It is lower by `JITTER_MS` or more, which means that the wall clock was set back.
    // - It is the first one. `#aheadMs` is then NaN, which fails both comparisons.
    if (!(aheadMs <= this.#aheadMs && aheadMs > this.#aheadMs - JITTER_MS)) this.#aheadMs = aheadMs
    return Math.floor(this.#aheadMs + monotonicMs)
  }

  /** Whether the queue has room. If not, counts one entry as lost, and the caller must drop it. */
  #hasRoom(): boolean {
    const { queue, losses } = this.#options
    if (!queue.isFull) return true
    losses.add(1)
    return false
  }

  /**
   * Returns the call's `Kind`, which holds the fields that many entries share. Most calls have the same values as the
   * previous call. They then get the same object, which the batch stores only once.
   */
  #kindOf(call: Finished, wholeTarget: string | undefined, isEmptyRelease: boolean): Kind {
    const { operation, outcome, actor, caller, within, hasTtl, ttl, compressed, isDryRun } = call
    const code = call.isRefused === true ? 'REFUSED' : call.code
    // Only the store's own calls have `keys`. Other calls may change something without a revision.
    const isUnchanged =
      isEmptyRelease ||
      (call.revision === undefined && call.keys !== undefined && call.effect === 'write' && code === 'OK')
    const user = nameAsText(actor)
    const last = this.#last
    const target = wholeTarget === undefined ? undefined : shortened(wholeTarget)
    if (
      last !== undefined &&
      last.operation === operation &&
      last.code === code &&
      last.user === user &&
      last.via === caller &&
      last.within === within &&
      last.target === target &&
      last.outcome === outcome &&
      last.hasTtl === hasTtl &&
      last.ttl === ttl &&
      last.compressed === compressed &&
      last.isDryRun === isDryRun &&
      last.isUnchanged === isUnchanged
    )
      return last
    this.#bytes += target?.length ?? 0
    this.#last = {
      operation,
      code,
      outcome,
      user,
      tokenName: this.#tokenNameOf(user),
      via: caller,
      within,
      target,
      hasTtl,
      ttl,
      compressed,
      isDryRun,
      isUnchanged,
    }
    return this.#last
  }

  /** Each entry has the name of its token, because the store forgets the name when the token is revoked. */
  #tokenNameOf(user: string | undefined): string | undefined {
    return user?.startsWith(TOKEN) ? this.#options.nameOfToken(user.slice(TOKEN.length)) : undefined
  }

  #append(kind: Kind, atMs: number, revision: number, keys: Keys, extra: Extra | undefined): void {
    const batch = this.#batch
    this.#bytes += ENTRY_BYTES
    if (extra !== undefined)
      this.#bytes +=
        (extra.metadata?.length ?? 0) + (extra.onBehalfOf?.length ?? 0) + (extra.prefix?.length ?? 0)
    batch.add(kind, atMs, revision, keys, extra)
    // Send a full batch directly. `flush` would first catch up on other calls, and the batch may have no room for them.
    if (batch.isFull || this.#bytes + batch.keyBytes >= MAX_BYTES) this.#sendBatch()
    else this.#timer ??= this.#options.clock.after(GATHER_MS, () => this.flush())
    if (this.#options.losses.isUnwritten) this.#appendLosses()
  }

  #appendLosses(): void {
    const { queue, losses, clock } = this.#options
    if (queue.isFull) return
    const lost = losses.take()
    if (lost > 0) this.#append(LOST, clock.wallMs(), 0, undefined, { metadata: `{"count":${lost}}` })
  }
}

const LOST: Kind = { ...OWN, operation: 'audit.lost' }
