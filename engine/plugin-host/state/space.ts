/**
 * Implements `ctx.space` and `ctx.slice.propose`, through which a plugin keeps replicated data of its own.
 *
 * A plugin's "space" is its own set of keys, stored next to the application's keys. It is created when it is first
 * needed. Nodes apply a `put`, `delete` or `txn` to it without running any code of the plugin. A plugin may also have a
 * "slice": code that every node runs to apply the plugin's own commands to the space. To "propose" a command is to
 * submit it to the replicated log.
 *
 * This file checks the arguments of each method, and builds its command. A `SpaceWriter` decides when to propose it.
 */
import { readPointOf } from '../../calls/access/deferred-check.ts'
import { type Call, OPTIONS, checkCall } from '../../calls/options/call-options.ts'
import { checkTtl } from '../../calls/options/ttl.ts'
import { throwIfFailed } from '../../calls/read/results.ts'
import { checkTxn } from '../../calls/txn/conditions.ts'
import type { FirstResult } from '../../calls/write/first-result.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { IS_SLICE_ACTIVE } from '../../private-interfaces/active-slice.ts'
import { WAS_RESTORED } from '../../private-interfaces/restored-state.ts'
import { WHEN_CURRENT } from '../../private-interfaces/when-current.ts'
import { type TxnDone, encodeDelete, encodePut, encodeTxn } from '../../../core/machine/index.ts'
import type {
  DeleteResult,
  Entry,
  Key,
  PutOptions,
  PutResult,
  ReadOptions,
  Revision,
  TxnRequest,
  Value,
  WriteOptions,
} from '../../../core/api/types.ts'
import type { PluginSpace, ProposeOptions } from '../context-types.ts'
import { OwnWrites } from './own-writes.ts'
import { checkRange } from './scan-options.ts'
import type { ScanOptions } from './slice.ts'
import { type SpaceParts, spaceOfActiveSlice } from './space-parts.ts'
import type { WriteAuthority } from './space-proposals.ts'
import { SpaceReads } from './space-reads.ts'
import { SpaceWriter } from './space-writer.ts'
import { RESTORED_SPACE } from './transient-spaces.ts'
import { sizeLimitsOf } from '../../node/size-limits.ts'

const READ_OPTIONS: readonly string[] = [...OPTIONS.read]

export type { WriteAuthority }
export type CallerState = PluginSpace & Pick<PluginState, 'proposeSlice' | 'firstResult'>

export class PluginState implements PluginSpace {
  readonly #parts: SpaceParts
  readonly #writer: SpaceWriter
  readonly local: PluginSpace['local']

  /** Creates the state that writes in the plugin's own name. */
  static create(options: Omit<SpaceParts, 'reads' | 'ownWrites'>): PluginState {
    const reads = new SpaceReads(options.plugin, options.log)
    return new PluginState({ ...options, reads, ownWrites: new OwnWrites() })
  }

  private constructor(parts: SpaceParts, authority?: WriteAuthority) {
    this.#parts = parts
    this.#writer = new SpaceWriter(parts, authority)
    this.local = parts.reads.local
  }

  /**
   * Returns a view of the same keys for one call of an operation (a method that the plugin adds to the store), as
   * `call.space` and `call.propose`. `authority` supplies the caller's identity, permissions and deadline.
   */
  onBehalfOf(authority: WriteAuthority): CallerState {
    return new PluginState(this.#parts, authority)
  }

  /**
   * Resolves when `local`, which reads this node's state synchronously, is as fresh as a `get` would be. Returns
   * undefined if there is no need to wait. Built-in plugins call this through `whenCurrent`.
   */
  [WHEN_CURRENT](): Promise<unknown> | undefined {
    if (this.#writer.authority?.canReadNow(this.#parts.log()) === true) return undefined
    return readPointOf(this.#parts.log(), this.#writer.checkOptions(undefined, OPTIONS.read))
  }

  /**
   * Whether a plugin reads its own space while the node opens or closes. The node then waits for the plugin's
   * functions, and has to finish even if it cannot reach a leader. So an `eventual` read answers at once, even on a
   * node without data, and a scan is `eventual` by default.
   */
  get #isOpeningOrClosing(): boolean {
    return this.#writer.authority === undefined && this.#parts.host?.isServing() === false
  }

  async get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    return (await this.getEntry<T>(key, options))?.value
  }

  async getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    const call = this.#writer.checkOptions(options, OPTIONS.read)
    return (await this.#parts.reads.entry(checkKey(key), call, this.#isOpeningOrClosing)) as
      | Entry<T>
      | undefined
  }

  txn(
    request: Pick<TxnRequest, 'compare' | 'success'>,
    options?: WriteOptions,
  ): Promise<{ readonly succeeded: boolean; readonly revision: Revision }> {
    return this.#writer.writeKeys<TxnDone, Pick<TxnDone, 'succeeded' | 'revision'>>(() => {
      const call = this.#writer.checkOptions(options, OPTIONS.write)
      const txn = checkTxn(copyArgument(request), sizeLimitsOf(this.#parts.log()).batch)
      return {
        call,
        encode: (bytes, header, maxBytes) => encodeTxn(bytes, header, txn, maxBytes),
        toResult: (done) => {
          throwIfFailed(done)
          return { succeeded: done.succeeded, revision: done.revision }
        },
        hasChangedKeys: (done) => done.succeeded,
      }
    })
  }

  put(key: Key, rawValue: Value, options?: PutOptions): Promise<PutResult> {
    return this.#writer.writeKeys<PutResult>(() => {
      const value = copyArgument(rawValue)
      const call = this.#writer.checkOptions(options, OPTIONS.put)
      checkKey(key)
      const ttlMs = checkTtl(call.options.ttl)
      return {
        call,
        encode: (bytes, header, maxBytes) => encodePut(bytes, header, key, value, ttlMs, maxBytes),
        toResult: (done) => done,
        hasChangedKeys: () => true,
      }
    })
  }

  delete(key: Key, options?: WriteOptions): Promise<DeleteResult> {
    return this.#writer.writeKeys<DeleteResult>(() => {
      const call = this.#writer.checkOptions(options, OPTIONS.write)
      checkKey(key)
      return {
        call,
        encode: (bytes, header) => encodeDelete(bytes, header, key),
        toResult: (done) => done,
        hasChangedKeys: (done) => done.deleted,
      }
    })
  }

  scan<T = unknown>(
    options: ScanOptions & ReadOptions = {},
  ): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    checkRange(options, READ_OPTIONS)
    const isLocal = this.#isOpeningOrClosing
    const {
      consistency = isLocal ? 'eventual' : undefined,
      minRevision,
      timeoutMs,
      signal,
      ...range
    } = options
    return this.#scan<T>(range, { consistency, minRevision, timeoutMs, signal }, isLocal)
  }

  async *#scan<T>(
    options: ScanOptions,
    read: ReadOptions,
    mayLackData: boolean,
  ): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    const { signal, timeoutMs, guard: _, ...others } = this.#writer.authority?.defaults() ?? {}
    // A scan may go on after its operation has returned, and the operation's signal aborts at that moment. So the scan
    // does not inherit the signal. It inherits the operation's remaining time only if the signal has not aborted yet.
    const defaults = { ...others, timeoutMs: signal?.aborted === true ? undefined : timeoutMs }
    const call = checkCall(this.#parts.rules, defaults, read, OPTIONS.read)
    yield* this.#parts.reads.scan<T>(options, call, mayLackData)
  }

  /**
   * Proposes a command to the plugin's slice, and resolves with what the slice's `apply` returned. If necessary, it
   * first registers the slice, which makes the slice part of the replicated state.
   */
  proposeSlice(command: unknown, options?: ProposeOptions): Promise<unknown> {
    return this.#writer.writeToSlice(command, options)
  }

  /** Looks up the result of an earlier attempt with the same request id. See `OperationCall.firstResult`. */
  firstResult(call: Call, fingerprint: string | undefined): Promise<FirstResult | undefined> {
    return this.#writer.firstResult(call, fingerprint)
  }

  /** Whether all keys of this cluster were ever replaced by a restore. */
  get [WAS_RESTORED](): boolean {
    return this.#parts.log().machine.spaceIds.has(RESTORED_SPACE)
  }

  get [IS_SLICE_ACTIVE](): boolean {
    return spaceOfActiveSlice(this.#parts, this.#parts.sliceVersion) !== undefined
  }
}
