/**
 * Implements `ctx.space` and `ctx.slice.propose`, through which a plugin keeps replicated data of its own.
 *
 * A plugin's "space" is its own set of keys, stored next to the application's keys. It is created when it is first
 * needed. Nodes apply a `put`, `delete` or `txn` to it without running any code of the plugin. A plugin may also have a
 * "slice": code that every node runs to apply the plugin's own commands to the space. To "propose" a command is to
 * submit it to the replicated log.
 *
 * A `PluginState` checks the calls and builds their commands. space-reads.ts carries out the reads. Its writer
 * (space-writers.ts) keeps the writes in order and proposes them, either in the plugin's name, or on behalf of the
 * caller of an "operation", which is a method that the plugin adds to the store.
 */
import { readPointOf } from '../../calls/deferred-check.ts'
import { type Call, type CallRules, OPTIONS, checkCall } from '../../calls/call-options.ts'
import { checkTtl } from '../../calls/ttl.ts'
import { throwIfFailed } from '../../calls/results.ts'
import { checkTxn } from '../../calls/txn/conditions.ts'
import type { FirstResult } from '../../calls/write/first-result.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { relay } from '../../node/waiters.ts'
import { IS_SLICE_ACTIVE } from '../../private-interfaces/active-slice.ts'
import { WAS_RESTORED } from '../../private-interfaces/restored-state.ts'
import { WHEN_CURRENT } from '../../private-interfaces/when-current.ts'
import { type TxnDone, encodeDelete, encodePut, encodeTxn } from '../../../core/machine/index.ts'
import type { WriteStep } from '../../calls/order/steps.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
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
import { type ScanCheck, checkRange } from './scan-options.ts'
import type { ScanOptions } from './slice.ts'
import { proposeToSlice } from './slice-proposal.ts'
import { spaceOfActiveSlice } from './slice-registration.ts'
import { type WriteAuthority, headerOf } from './space-proposals.ts'
import { SpaceReads } from './space-reads.ts'
import { CallWriter, PluginWriter, type SpaceWriter } from './space-writers.ts'
import { RESTORED_SPACE } from './transient-spaces.ts'

const READ_OPTIONS: readonly string[] = [...OPTIONS.read]

/** What a `PluginState` needs from the host, the part of Concord that loads and runs the plugins. */
interface StateHost {
  /** Whether the plugin declares that its data may be dropped, as a cache does. */
  readonly isTransient: boolean | undefined
  /** The node's data directory, for the shell commands that error messages suggest. */
  readonly dataDir: string | undefined
  /**
   * True from the moment when the `onReady` functions of all plugins have run, until the closing node tells the plugins
   * to finish their work.
   */
  isServing(): boolean
  readonly checkScan: ScanCheck
}

/** What all states of one plugin share. */
export interface SpaceParts {
  readonly plugin: string
  /** Throws `NOT_READY` until the node runs. */
  readonly log: () => ReplicatedLog
  readonly rules: CallRules
  /** The version of the slice that commands use by default. Undefined if the plugin has no slice. */
  readonly sliceVersion?: number | undefined
  /** Undefined for a state that Concord uses itself, and does not pass to a plugin. */
  readonly host?: StateHost
  readonly reads: SpaceReads
}

export type { WriteAuthority }
export type CallerState = PluginSpace & Pick<PluginState, 'proposeSlice' | 'firstResult'>

export class PluginState implements PluginSpace {
  readonly #parts: SpaceParts
  readonly #writer: SpaceWriter
  readonly #pluginWriter: PluginWriter
  readonly local: PluginSpace['local']

  /** Creates the state that writes in the plugin's own name. */
  static create(options: Omit<SpaceParts, 'reads'>): PluginState {
    const parts = { ...options, reads: new SpaceReads(options.plugin, options.log, options.host?.checkScan) }
    const writer = new PluginWriter(parts)
    return new PluginState(parts, writer, writer)
  }

  private constructor(parts: SpaceParts, writer: SpaceWriter, pluginWriter: PluginWriter) {
    this.#parts = parts
    this.#writer = writer
    this.#pluginWriter = pluginWriter
    this.local = parts.reads.local
  }

  /**
   * Returns a view of the same keys for one call of an operation, as `call.space` and `call.propose`. `authority`
   * supplies the caller's identity, permissions and deadline.
   */
  onBehalfOf(authority: WriteAuthority): CallerState {
    const writer = new CallWriter(this.#parts, authority, this.#pluginWriter)
    return new PluginState(this.#parts, writer, this.#pluginWriter)
  }

  /**
   * Resolves when `local`, which reads this node's state synchronously, is as fresh as a `get` would be. Returns
   * undefined if there is no need to wait. Built-in plugins call this through `whenCurrent`.
   */
  [WHEN_CURRENT](): Promise<unknown> | undefined {
    if (this.#writer.authority?.canReadNow(this.#parts.log()) === true) return undefined
    return readPointOf(this.#parts.log(), this.#writer.checkOptions(undefined, OPTIONS.read))
  }

  async get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    return (await this.getEntry<T>(key, options))?.value
  }

  async getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    const call = this.#writer.checkOptions(options, OPTIONS.read)
    return (await this.#parts.reads.entry(checkKey(key), call)) as Entry<T> | undefined
  }

  txn(
    request: Pick<TxnRequest, 'compare' | 'success'>,
    options?: WriteOptions,
  ): Promise<{ readonly succeeded: boolean; readonly revision: Revision }> {
    return this.#write(async (step) => {
      const call = this.#writer.checkOptions(options, OPTIONS.write)
      const txn = checkTxn(copyArgument(request), this.#parts.log().machine.settings.batch)
      const space = this.#tryWithoutWaiting() ?? (await this.#writer.waitForSpace(call))
      const done = await this.#writer.propose<TxnDone>(call, step, (writer, origin, maxBytes) =>
        encodeTxn(writer, headerOf(space, call, origin), txn, maxBytes),
      )
      throwIfFailed(done)
      const { succeeded, revision } = done
      if (succeeded) this.#writer.authority?.changed()
      return { succeeded, revision }
    })
  }

  put(key: Key, rawValue: Value, options?: PutOptions): Promise<PutResult> {
    return this.#write(async (step) => {
      const value = copyArgument(rawValue)
      const call = this.#writer.checkOptions(options, OPTIONS.put)
      checkKey(key)
      const ttlMs = checkTtl(call.options.ttl)
      const space = this.#tryWithoutWaiting() ?? (await this.#writer.waitForSpace(call))
      const done = await this.#writer.propose<PutResult>(call, step, (writer, origin, maxBytes) =>
        encodePut(writer, headerOf(space, call, origin), key, value, ttlMs, maxBytes),
      )
      this.#writer.authority?.changed()
      return done
    })
  }

  delete(key: Key, options?: WriteOptions): Promise<DeleteResult> {
    return this.#write(async (step) => {
      const call = this.#writer.checkOptions(options, OPTIONS.write)
      checkKey(key)
      const space = this.#tryWithoutWaiting() ?? (await this.#writer.waitForSpace(call))
      const done = await this.#writer.propose<DeleteResult>(call, step, (writer, origin) =>
        encodeDelete(writer, headerOf(space, call, origin), key),
      )
      if (done.deleted) this.#writer.authority?.changed()
      return done
    })
  }

  /** Runs `write`, as a step if it belongs to an ordered operation. */
  #write<R>(write: (step: WriteStep | undefined) => Promise<R>): Promise<R> {
    const step = this.#writer.beginStep()
    if (step === undefined) return write(undefined)
    const result = relay(write(step), step)
    step.returnedAs(result)
    return result
  }

  /** Returns the id of the space if a write may be proposed synchronously. See space-writers.ts. */
  #tryWithoutWaiting(): number | undefined {
    return this.#writer.tryWithoutWaiting(this.#parts.reads.keyspace()?.id)
  }

  scan<T = unknown>(
    options: ScanOptions & ReadOptions = {},
  ): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    checkRange(options)
    this.#parts.host?.checkScan(options, READ_OPTIONS)
    // While the node opens or closes, a plugin's own scan by default reads this node's state without asking a leader.
    // `open` and `close` wait for the functions of plugins, and must work when there is no leader.
    const isLocal = this.#writer.authority === undefined && this.#parts.host?.isServing() === false
    const {
      consistency = isLocal ? 'eventual' : undefined,
      minRevision,
      timeoutMs,
      signal,
      ...range
    } = options
    return this.#scan<T>(range, { consistency, minRevision, timeoutMs, signal })
  }

  async *#scan<T>(
    options: ScanOptions,
    read: ReadOptions,
  ): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    const { signal, timeoutMs, guard: _, ...others } = this.#writer.authority?.defaults() ?? {}
    // A scan may go on after its operation has returned, and the operation's signal aborts at that moment. So the scan
    // does not inherit the signal. It inherits the operation's remaining time only if the signal has not aborted yet.
    const defaults = { ...others, timeoutMs: signal?.aborted === true ? undefined : timeoutMs }
    const call = checkCall(this.#parts.rules, defaults, read, OPTIONS.read)
    yield* this.#parts.reads.scan<T>(options, call)
  }

  /**
   * Proposes a command to the plugin's slice, and resolves with what the slice's `apply` returned. If necessary, it
   * first registers the slice, which makes the slice part of the replicated state.
   */
  proposeSlice(command: unknown, options?: ProposeOptions): Promise<unknown> {
    return proposeToSlice(this.#writer, command, options)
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
