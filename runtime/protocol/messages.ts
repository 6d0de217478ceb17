/**
 * The messages that both sides of a connection share: the hello, requests, errors, and entries and operations
 * with their values stored separately. No sockets here.
 */
import { stoppedByNode } from '../../core/base/temporary-errors.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import { AbortError, ConcordError, ERROR_CODES, type ErrorCode, type Outcome } from '../../core/errors.ts'
import type { OffPlugins } from '../../core/store/call-options.ts'
import type { Effect } from '../../core/api/operations.ts'
import type { Consistency, Entry, Revision, TxnOperation } from '../../core/api/types.ts'

/** The first message of a client. */
export interface ClientHello {
  /** The protocol versions that it supports. */
  readonly protocols: readonly number[]
  /** The version of its package. */
  readonly version: string
  /** It can tell a `Buffer` from another `Uint8Array`. Absent: it is of a version that cannot. COMPAT(wire, b806cff) */
  readonly buffers?: boolean | undefined
  /**
   * It decodes records (frames.ts), in pages up to the node's `recordBytes`. Absent: it is of a version that does not.
   * COMPAT(wire, 1d2f6fa6)
   */
  readonly records?: boolean | undefined
}

/** The cluster of a node. Nodes of earlier versions send only `clusterId`. COMPAT(wire, e996b295) */
export interface NodeCluster {
  /** Absent until it belongs to a cluster. */
  readonly clusterId?: string | undefined
  /** The node serves no calls yet, and cannot tell whether its cluster begins with a backup. */
  readonly awaitsState?: boolean | undefined
  /** Present if the cluster has restored a backup at its founding. */
  readonly restoredFrom?: RestoredFrom | undefined
}

interface RestoredFrom {
  /** Ids of the cluster that made the backup, and of those that it had continued. */
  readonly clusters: readonly string[]
  /** Time of the restore, in ms since 1970 UTC. */
  readonly atMs: number
}

/** The node's answer to a client's hello. */
export interface NodeHello extends NodeCluster {
  readonly protocol: number
  readonly version: string
  readonly frameBytes: number
  /**
   * The largest record of a stream. Absent on nodes of versions that neither send nor decode records (frames.ts).
   * COMPAT(wire, 1d2f6fa6)
   */
  readonly recordBytes?: number | undefined
  /** The largest value, when the client connected. Absent on nodes of earlier versions. COMPAT(wire, 1d2f6fa6) */
  readonly valueBytes?: number | undefined
  /** Most keys in one call. */
  readonly batch: number
  /** From the node's config: deadline and consistency of calls that do not set them. */
  readonly timeoutMs: number
  readonly consistency: Consistency
  /** Options of calls that plugins declare: option -> plugin. */
  readonly callOptions: Readonly<Record<string, string>>
  /**
   * The operations that plugins add to the store on that node, by name. Absent on nodes of versions without
   * them. COMPAT(wire, b806cff)
   */
  readonly operations?: Readonly<Record<string, OfferedOperation>> | undefined
  /**
   * The `methods` of the plugins that are on there: method -> plugin. Absent on nodes of versions without them.
   * COMPAT(wire, 1d2f6fa6)
   */
  readonly methods?: Readonly<Record<string, string>> | undefined
  /** Plugins that are off on that node, for the error about an option of theirs. */
  readonly offPlugins?: OffPlugins | undefined
  /**
   * Transactions of clients use the locks of that node (`ClientTransaction`); absent on nodes of versions without this.
   * COMPAT(wire, b806cff)
   */
  readonly turns?: boolean | undefined
  /** The node knows `written` of `ClientTransaction`. Without this, only reads take locks. COMPAT(wire, 610fec7c) */
  readonly locksAtCommit?: boolean | undefined
  /** The node checks all guards of a write. Absent on nodes of versions that would check only one. COMPAT(wire, a02cb9ec) */
  readonly combinesGuards?: boolean | undefined
  /**
   * The largest credit that a request `next` can have. Absent on nodes of versions that do not push pages.
   * COMPAT(wire, a02cb9ec)
   */
  readonly creditBytes?: number | undefined
  /** As in `ClientHello`. */
  readonly buffers?: boolean | undefined
}

/**
 * The answer to the request `progress`: how current the node's state is. Nodes of earlier versions refuse the request.
 * COMPAT(wire, 1d2f6fa6)
 */
export interface NodeProgress {
  /** Revision of the store, as applied on this node. */
  readonly revision: Revision
  /** How long ago that state was known to be up to date with a leader, in ms. */
  readonly contactMs: number
}

/** The method that the user has called, when a `txn` reads for its condition: `for` in the head. */
export type ReadsFor = 'putIf' | 'deleteIf'

/** Which transaction of the client a request belongs to: `turn` in the head of `txn` and `commitJudged`. */
export interface ClientTransaction {
  /** Id of the transaction, unique within its client. */
  readonly id: number
  /** Time since the transaction was called, in ms. */
  readonly waitedMs: number
  /**
   * The keys that the transaction both reads and writes. Their locks are exclusive, and those of its other keys shared. A
   * read without this field locks all keys exclusively. A commit with this field takes the locks, or fails if it would have
   * to wait for one.
   */
  readonly written?: readonly string[] | undefined
}

/** What a client needs to know of an operation of a plugin. */
export interface OfferedOperation {
  readonly plugin: string
  readonly effect: Effect
  readonly isStream: boolean
  /** It takes a `requestId`. */
  readonly isGuarded: boolean
  /** It refuses undefined fields in its input. Absent on nodes of versions that do not report this. COMPAT(wire, b806cff) */
  readonly isStrict?: boolean | undefined
  /** Fields that may be undefined even so. Absent: none. */
  readonly tolerated?: readonly string[] | undefined
  /** A stream that clients resume by themselves. Absent on nodes of versions that do not report this. COMPAT(wire, b806cff) */
  readonly isResumable?: boolean | undefined
  /** The waiting calls that its calls pass. Absent: none. */
  readonly passes?: 'all' | 'reads' | undefined
  /** Default timeout of a call, in ms. Absent: as for any call. */
  readonly timeoutMs?: number | undefined
}

/**
 * The trace in which the client makes a call, as W3C headers have it. Earlier versions neither send nor read these
 * fields. COMPAT(wire, b806cff)
 */
export interface TraceFields {
  readonly traceparent?: string | undefined
  readonly tracestate?: string | undefined
}

/** The head of a request. The parameters of the method are further fields. */
export interface RequestHead extends TraceFields {
  readonly method: string
  /** Time left when it was sent; absent: no deadline. */
  readonly timeoutMs?: number | undefined
  /** How long the call of an operation has waited for the client's window of writes; absent: less than half a second. */
  readonly waitedMs?: number | undefined
  /** The options of the call, except its deadline and its signal. */
  readonly options?: Readonly<Record<string, unknown>> | undefined
  readonly [field: string]: unknown
}

export interface Answer {
  readonly head: unknown
  readonly values: readonly unknown[]
}

/** The node closes an iterator over entries from which no page is read for this long, if a call needs its place. */
export const ITERATOR_IDLE_MS = 60_000

/** The largest credit: bytes of encoded records that the node sends for one request `next` before they are read. */
export const CREDIT_BYTES = 32 * 1024

/** Records of an iterator, and how to get the next. */
export interface Page {
  readonly records: readonly unknown[]
  /** Absent after the last page. */
  readonly iterator?: number | undefined
  /**
   * The revision of the store that the entries are from; in the answer that opens a stream, the revision at
   * its call.
   */
  readonly revision?: Revision | undefined
  /** For a stream from one consistent view: its revision. Absent on nodes of earlier versions. COMPAT(wire, 1d2f6fa6) */
  readonly viewRevision?: Revision | undefined
}

/** Whether the values in a request with this method, and in its answer, are the input and the result of a plugin. */
export const carriesRecords = (method: string): boolean => method === 'operation' || method === 'command'

/** Whether the method reads or frees what the client holds on the node: an iterator, or the locks of a transaction. */
export const usesIteratorOrLocks = (method: string): boolean =>
  method === 'next' || method === 'close' || method === 'leave'

/** What the node has said of the plugin's operation that a request calls; undefined for other requests. */
export const offeredFor = (head: RequestHead, { operations }: NodeHello): OfferedOperation | undefined =>
  head.method === 'operation' ? operations?.[String(head['name'])] : undefined

/** The iterator that an answer to this method leaves open. */
export function iteratorIn(method: string, head: unknown): number | undefined {
  if (method === 'entries' || method === 'next') return (head as Page | undefined)?.iterator
  if (carriesRecords(method)) return (head as { readonly page?: Page } | undefined)?.page?.iterator
  return undefined
}

// ------------------------------------------------------------------------------------ values set aside

/** Stores a value separately from the head. Returns its position, which represents it there. */
export const setAside = (values: unknown[], value: unknown): number => values.push(value) - 1

export function valueAt(values: readonly unknown[], place: unknown): unknown {
  if (typeof place === 'number' && Number.isInteger(place) && place >= 0 && place < values.length) {
    return values[place]
  }
  throw new MalformedError('expected the index of a value', 0)
}

/** For a value that may be absent: `null` is not a position. */
export const setAsideIfAny = (values: unknown[], value: unknown): number | null =>
  value === undefined ? null : setAside(values, value)

export const valueIfAny = (values: readonly unknown[], place: unknown): unknown =>
  place === null ? undefined : valueAt(values, place)

export function entryOut(values: unknown[], entry: Entry | undefined): object | null {
  return entry === undefined ? null : { ...entry, value: setAside(values, entry.value) }
}

export function entryIn(values: readonly unknown[], head: unknown): Entry | undefined {
  if (head === null || head === undefined) return undefined
  const entry = head as Entry
  return { ...entry, value: valueAt(values, entry.value) }
}

export function operationOut(values: unknown[], operation: TxnOperation): object {
  return operation.op === 'put' ? { ...operation, value: setAside(values, operation.value) } : operation
}

export function operationIn(values: readonly unknown[], head: unknown): TxnOperation {
  const operation = head as TxnOperation
  if (operation?.op !== 'put') return operation
  return { ...operation, value: valueAt(values, operation.value) } as TxnOperation
}

/** The same for one field of an answer, which may hold an entry or a value. */
export const withEntryOut = (values: unknown[], field: string, answer: object): object =>
  replaced(answer, field, (entry) => entryOut(values, entry as Entry | undefined))

export const withEntryIn = (values: readonly unknown[], field: string, head: unknown): object =>
  replaced(head as object, field, (entry) => entryIn(values, entry))

export const withValueOut = (values: unknown[], field: string, answer: object): object =>
  replaced(answer, field, (value) => setAsideIfAny(values, value))

export const withValueIn = (values: readonly unknown[], field: string, head: unknown): object =>
  replaced(head as object, field, (place) => valueIfAny(values, place))

function replaced(record: object, field: string, replace: (found: unknown) => unknown): object {
  if (Object(record) !== record) throw new MalformedError('expected a record', 0)
  if (!(field in record)) return record
  return { ...record, [field]: replace((record as Record<string, unknown>)[field]) }
}

// ------------------------------------------------------------------------------------------------ errors

/** Codes that clients of earlier versions do not know, and the codes that they get instead. COMPAT(wire, 1d2f6fa6) */
const EARLIER_CODES: { readonly [Code in ErrorCode]?: ErrorCode } = {
  CONFLICT: 'TIMEOUT',
  COMPACTED: 'SNAPSHOT_TOO_OLD',
  REVISION_UNKNOWN: 'INVALID_ARGUMENT',
  NOT_UNIQUE: 'INVALID_ARGUMENT',
  RULE_BROKEN: 'INVALID_ARGUMENT',
  GUARD_FAILED: 'INVALID_ARGUMENT',
  MEMORY_FULL: 'STORAGE_FULL',
  LOCK_HELD: 'TIMEOUT',
  LOCK_LOST: 'INVALID_ARGUMENT',
}

interface Failure {
  readonly abort?: boolean | undefined
  /** A code that clients of every version know. */
  readonly code: string
  /** The actual code, if it is another one. */
  readonly ownCode?: string | undefined
  readonly message: string
  readonly outcome: Outcome
  readonly retryable: boolean
  readonly details?: Readonly<Record<string, unknown>> | undefined
  readonly cause?: string | undefined
}

/** Encodes any error with which a call on the node may reject. */
export function failureOf(error: unknown): Failure {
  const { message, cause, ...rest } = error as Error & { readonly outcome?: Outcome }
  if (error instanceof AbortError) {
    // The caller has not aborted the call: the node stops.
    if (ConcordError.is(cause)) {
      return { code: cause.code, message: cause.message, outcome: error.outcome, retryable: false }
    }
    return { abort: true, code: error.code, message, outcome: error.outcome, retryable: false }
  }
  if (!ConcordError.is(error)) {
    const text = error instanceof Error ? message : String(error)
    return { code: 'INTERNAL', message: text, outcome: rest.outcome ?? 'unknown', retryable: false }
  }
  const { code, outcome, retryable, details } = error
  const why = cause instanceof Error ? cause.message : undefined
  const earlier = EARLIER_CODES[code]
  const codes = earlier === undefined ? { code } : { code: earlier, ownCode: code }
  return { ...codes, message, outcome, retryable, details, cause: why }
}

/**
 * The head of an answer with id 0, which earlier clients take for a sign of life: the node has failed, and another
 * follows. COMPAT(wire, a02cb9ec)
 */
export interface RestartNotice {
  /** The error with which resumable streams end. */
  readonly restart: Failure
}

/** Sent like a `RestartNotice`, to a client that has connected before the node knew its cluster and had its state. */
export interface ClusterNotice {
  readonly cluster: NodeCluster
}

/** @param reason of the caller's signal, when the call was aborted. */
export function errorOf(head: unknown, reason: unknown): Error {
  const { abort, ownCode, message, outcome, retryable, details, cause, ...known } = Object(head) as Failure
  if (abort === true) return new AbortError(reason, outcome)
  const code = isKnownCode(ownCode) ? ownCode : known.code
  const isKnown = isKnownCode(code)
  const error = new ConcordError(isKnown ? code : 'INTERNAL', typeof message === 'string' ? message : '', {
    outcome,
    retryable,
    details: isKnown ? details : { ...details, code },
    cause: typeof cause === 'string' ? new Error(cause) : undefined,
  })
  if (code === 'STOPPED') stoppedByNode.add(error)
  return error
}

const isKnownCode = (code: unknown): code is ErrorCode =>
  typeof code === 'string' && Object.hasOwn(ERROR_CODES, code)
