/**
 * Implements `ctx.space` and `ctx.slice.propose`, through which a plugin keeps replicated data of its own.
 *
 * A plugin's "space" is its own set of keys, stored next to the application's keys. It is created when it is first
 * needed. Nodes apply a `put`, `delete` or `txn` to it without running any code of the plugin. A plugin may also have a
 * "slice": code that every node runs to apply the plugin's own commands to the space. To "propose" a command is to
 * submit it to the replicated log. This file checks the calls and builds their commands. space-reads.ts and
 * space-proposals.ts carry them out.
 *
 * A `PluginState` comes in two forms:
 * - The plugin's own state, which runtime/lifecycle/host-ports.ts creates. Its writes are made in the plugin's name.
 * - The state for one call of an "operation", which is a method that the plugin adds to the store. `onBehalfOf` creates
 *   it, for `call.space` and `call.propose`. It has an "authority", which supplies the caller's identity, permissions
 *   and deadline.
 *
 * Writes must be proposed in the order in which they were made, even if nobody awaits them. An operation's write must
 * also follow the earlier calls of the same caller. If the operation is ordered in this way, its authority has `steps`.
 * Each write waits there for the earlier calls, and reports its progress as a "step" (../operations/operation-turn.ts).
 */
import { readPointOf } from '../../calls/deferred-check.ts'
import { type Call, type CallRules, OPTIONS, checkCall, checkTtl } from '../../calls/call-options.ts'
import { throwIfFailed } from '../../calls/results.ts'
import { checkTxn } from '../../calls/txn/conditions.ts'
import type { FirstResult } from '../../calls/write/first-result.ts'
import { isNonArrayObject } from '../definition-checks.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import { relay } from '../../node/waiters.ts'
import { IS_SLICE_ACTIVE } from '../../private-interfaces/active-slice.ts'
import { WAS_RESTORED } from '../../private-interfaces/restored-state.ts'
import { WHEN_CURRENT } from '../../private-interfaces/when-current.ts'
import { invalidArgument } from '../../../core/base/arguments.ts'
import { retireCommand } from '../../../core/base/hints.ts'
import {
  type SliceDone,
  type SpaceDone,
  type TxnDone,
  USERS,
  encodeDelete,
  encodePut,
  encodeSlice,
  encodeSliceRegister,
  encodeSpace,
  encodeTxn,
  isUnused,
} from '../../../core/machine/index.ts'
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
import { type EncodeCommand, SpaceProposals, type WriteAuthority, headerOf } from './space-proposals.ts'
import { SpaceReads } from './space-reads.ts'
import { RESTORED_SPACE } from './transient-spaces.ts'

const PROPOSE_OPTIONS: ReadonlySet<string> = new Set([...OPTIONS.write, 'freesMemory', 'version'])

/** Stands for the space itself where versions of the slice are expected. Those begin at 1. */
const SPACE = 0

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

export type { WriteAuthority }
export type CallerState = PluginSpace & Pick<PluginState, 'proposeSlice' | 'firstResult'>

/**
 * Returns the options of a slice's command that `#check` has to see. Returns undefined if there are none besides
 * `freesMemory` and `version`, which `#proposeSlice` reads itself. That saves a slow merge with the default options.
 */
function callOptionsOf(options: ProposeOptions | undefined): ProposeOptions | undefined {
  if (!isNonArrayObject(options)) return options
  for (const name in options) if (name !== 'freesMemory' && name !== 'version') return options
  return undefined
}

export class PluginState implements PluginSpace {
  readonly #plugin: string
  readonly #log: () => ReplicatedLog
  readonly #rules: CallRules
  /** The version of the slice that commands use by default. Undefined if the plugin has no slice. */
  readonly #sliceVersion: number | undefined
  readonly #host: StateHost | undefined
  readonly #reads: SpaceReads
  readonly #proposals: SpaceProposals
  /** The caller on whose behalf this state reads and writes. Undefined for the plugin's own state. */
  readonly #authority: WriteAuthority | undefined
  /** The state whose `onBehalfOf` has created this one; undefined for the plugin's own state. */
  readonly #parent: PluginState | undefined
  /**
   * Whether a write of this operation's call has had to wait. Never reset, so that no later write overtakes that write.
   */
  #hasWaited = false
  /** How many of the plugin's own writes are waiting for a microtask. See `#unlessMustWait`. */
  #deferredWrites = 0
  /**
   * Resolves when the plugin's own writes that are waiting have resumed. The key is the version of the slice that they
   * wait for, or `SPACE`. See `#inOrder`.
   */
  #resumed: Map<number, Promise<void>> | undefined
  readonly local: PluginSpace['local']

  /**
   * @param log throws `NOT_READY` until the node runs.
   * @param host undefined for a state that Concord uses itself, and does not pass to a plugin.
   * @param parent the plugin's own state. Its `SpaceReads` is reused instead of creating another, because `onBehalfOf`
   *   is called for each call of an operation that uses `call.space` or `call.propose`.
   */
  constructor(
    plugin: string,
    log: () => ReplicatedLog,
    rules: CallRules,
    sliceVersion: number | undefined,
    host?: StateHost,
    parent?: PluginState,
    authority?: WriteAuthority,
  ) {
    this.#plugin = plugin
    this.#log = log
    this.#rules = rules
    this.#sliceVersion = sliceVersion
    this.#host = host
    this.#parent = parent
    this.#authority = authority
    this.#reads = parent === undefined ? new SpaceReads(plugin, log, host?.checkScan) : parent.#reads
    this.#proposals = new SpaceProposals(log, host?.isTransient === true ? plugin : undefined, authority)
    this.local = this.#reads.local
  }

  /** Returns a view of the same keys whose commands carry the identity and the permissions of an operation's caller. */
  onBehalfOf(authority: WriteAuthority): CallerState {
    return new PluginState(
      this.#plugin,
      this.#log,
      this.#rules,
      this.#sliceVersion,
      this.#host,
      this,
      authority,
    )
  }

  /**
   * Resolves when `local`, which reads this node's state synchronously, is as fresh as a `get` would be. Returns
   * undefined if there is no need to wait. Built-in plugins call this through `whenCurrent`.
   */
  [WHEN_CURRENT](): Promise<unknown> | undefined {
    if (this.#authority?.canReadNow(this.#log()) === true) return undefined
    return readPointOf(this.#log(), this.#check(undefined, OPTIONS.read))
  }

  async get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    return (await this.getEntry<T>(key, options))?.value
  }

  async getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    const call = this.#check(options, OPTIONS.read)
    return (await this.#reads.entry(checkKey(key), call)) as Entry<T> | undefined
  }

  txn(
    request: Pick<TxnRequest, 'compare' | 'success'>,
    options?: WriteOptions,
  ): Promise<{ readonly succeeded: boolean; readonly revision: Revision }> {
    return this.#write(async (step) => {
      const call = this.#check(options, OPTIONS.write)
      const txn = checkTxn(copyArgument(request), this.#log().machine.settings.batch)
      const space = this.#unlessMustWait(this.#reads.keyspace()?.id) ?? (await this.#ensureSpace(call))
      const done = await this.#proposals.propose<TxnDone>(call, step, (writer, origin, maxBytes) =>
        encodeTxn(writer, headerOf(space, call, origin), txn, maxBytes),
      )
      throwIfFailed(done)
      const { succeeded, revision } = done
      if (succeeded) this.#authority?.changed()
      return { succeeded, revision }
    })
  }

  put(key: Key, rawValue: Value, options?: PutOptions): Promise<PutResult> {
    return this.#write(async (step) => {
      const value = copyArgument(rawValue)
      const call = this.#check(options, OPTIONS.put)
      checkKey(key)
      const ttlMs = checkTtl(call.options.ttl)
      const space = this.#unlessMustWait(this.#reads.keyspace()?.id) ?? (await this.#ensureSpace(call))
      const done = await this.#proposals.propose<PutResult>(call, step, (writer, origin, maxBytes) =>
        encodePut(writer, headerOf(space, call, origin), key, value, ttlMs, maxBytes),
      )
      this.#authority?.changed()
      return done
    })
  }

  delete(key: Key, options?: WriteOptions): Promise<DeleteResult> {
    return this.#write(async (step) => {
      const call = this.#check(options, OPTIONS.write)
      checkKey(key)
      const space = this.#unlessMustWait(this.#reads.keyspace()?.id) ?? (await this.#ensureSpace(call))
      const done = await this.#proposals.propose<DeleteResult>(call, step, (writer, origin) =>
        encodeDelete(writer, headerOf(space, call, origin), key),
      )
      if (done.deleted) this.#authority?.changed()
      return done
    })
  }

  /**
   * Runs `write`. If the write belongs to an ordered operation, it is registered as a step, so that the caller's later
   * writes can wait for it.
   */
  #write<R>(write: (step: WriteStep | undefined) => Promise<R>): Promise<R> {
    const step = this.#authority?.steps?.beginWrite(false)
    if (step === undefined) return write(undefined)
    const result = relay(write(step), step)
    step.returnedAs(result)
    return result
  }

  scan<T = unknown>(
    options: ScanOptions & ReadOptions = {},
  ): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    checkRange(options)
    this.#host?.checkScan(options, READ_OPTIONS)
    // While the node opens or closes, a plugin's own scan by default reads this node's state without asking a leader.
    // `open` and `close` wait for the functions of plugins, and must work when there is no leader.
    const isLocal = this.#authority === undefined && this.#host?.isServing() === false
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
    const { signal, timeoutMs, guard: _, ...others } = this.#authority?.defaults() ?? {}
    // A scan may go on after its operation has returned, and the operation's signal aborts at that moment. So the scan
    // does not inherit the signal. It inherits the operation's remaining time only if the signal has not aborted yet.
    const defaults = { ...others, timeoutMs: signal?.aborted === true ? undefined : timeoutMs }
    const call = checkCall(this.#rules, defaults, read, OPTIONS.read)
    yield* this.#reads.scan<T>(options, call)
  }

  /**
   * Proposes a command to the plugin's slice, and resolves with what the slice's `apply` returned. If necessary, it
   * first registers the slice, which makes the slice part of the replicated state.
   */
  proposeSlice(command: unknown, options?: ProposeOptions): Promise<unknown> {
    const step = this.#authority?.steps?.beginWrite(false)
    // This does the job of `#write` with a single promise. It has to be fast, because rate limits and cached values,
    // among others, are written this way.
    const answer = new Promise((resolve, reject) => {
      const done = (result: SliceDone): void => {
        this.#authority?.proposed()
        step?.done()
        resolve(result.answer)
      }
      const failed = (error: unknown): void => {
        step?.failed()
        reject(error)
      }
      const refused = (error: unknown): void => failed(this.#explainIfRetired(error))
      try {
        this.#proposeSlice(command, options, step, (result) => void result.then(done, refused))?.catch(failed)
      } catch (error) {
        failed(error)
      }
    })
    step?.returnedAs(answer)
    return answer
  }

  /**
   * Checks a slice's command and proposes it. If possible it hands the command to `#proposals` synchronously and
   * returns undefined, so that the caller's next call does not have to queue behind this one. Otherwise it returns a
   * promise that resolves once the command is handed over. It may also throw synchronously.
   *
   * @param proposed is called with the promise of the command's result. If this method returned that promise instead,
   *   the answer of a command that has waited would take extra microtasks. Later commands in the same log entry would
   *   then be answered first.
   */
  #proposeSlice(
    rawCommand: unknown,
    options: ProposeOptions | undefined,
    step: WriteStep | undefined,
    proposed: (result: Promise<SliceDone>) => undefined,
  ): Promise<void> | undefined {
    if (this.#sliceVersion === undefined)
      throw new ConcordError('PLUGIN_INVALID', `plugin "${this.#plugin}" has no slice`)
    const call: Call & { freesMemory?: true } = this.#check(callOptionsOf(options), PROPOSE_OPTIONS)
    const version = options?.version === undefined ? this.#sliceVersion : this.#checkVersion(options.version)
    if (options?.freesMemory === true) call.freesMemory = true
    const activeSpace = this.#unlessMustWait(this.#activeSlice(version))
    // Copy the command unless it is encoded at once and only once, because the plugin may change the object after this
    // call. Apart from the wait below, only these can delay or repeat the encoding: a request id, a guard (a condition
    // that the caller attaches to its writes), a check of permissions, or an earlier write that is postponed.
    const admission = this.#authority?.backend.admission
    const encodesOnce =
      call.requestId === undefined &&
      call.guard === undefined &&
      admission?.authorizes === false &&
      admission.postponedWrites.isIdle
    const command = activeSpace !== undefined && encodesOnce ? rawCommand : copyArgument(rawCommand)
    const proposeTo = (space: number): undefined => {
      const encode: EncodeCommand = (writer, origin, maxBytes) =>
        encodeSlice(writer, headerOf(space, call, origin), version, command, maxBytes)
      return proposed(
        encodesOnce
          ? this.#proposals.proposeAs(undefined, call, step, encode)
          : this.#proposals.propose(call, step, encode),
      )
    }
    if (activeSpace !== undefined) return proposeTo(activeSpace)
    return (async () => {
      const waiting = this.#authority?.steps?.waitToWrite()
      if (waiting !== undefined) await waiting
      // Await even if the slice is active already. A `put` awaits `#ensureSpace` at this point, and without the same
      // delay this command could overtake a `put` that was called earlier.
      proposeTo(
        await this.#inOrder(version, this.#activeSlice(version) ?? this.#registerSlice(version, call)),
      )
    })()
  }

  #checkVersion(version: number): number {
    const [lowest, highest] = [this.#sliceVersion!, this.#log().machine.slices.get(this.#plugin)!.version]
    if (Number.isInteger(version) && version >= lowest && version <= highest) return version
    throw invalidArgument('version', version, `a version of the slice, from ${lowest} to ${highest}`, {
      code: 'PLUGIN_INVALID',
      prefix: `plugin "${this.#plugin}": propose`,
    })
  }

  /** Looks up the result of an earlier attempt with the same request id. See `OperationCall.firstResult`. */
  firstResult(call: Call, fingerprint: string | undefined): Promise<FirstResult | undefined> {
    return this.#proposals.firstResult(call, fingerprint)
  }

  /**
   * Gives a `SLICE_MISSING` error a message that says what to do, and returns other errors unchanged. The slice was
   * active when the command was proposed, so it must have been retired (taken out of the replicated state) since. The
   * error is retryable, because a retry registers the slice again.
   */
  #explainIfRetired(error: unknown): unknown {
    if (!ConcordError.is(error) || error.code !== 'SLICE_MISSING') return error
    const plugin = this.#plugin
    return new ConcordError(
      'SLICE_MISSING',
      `plugin "${plugin}": its slice was retired before the command could be applied; nothing was applied. ` +
        `Call again to bring the slice back. To remove it for good, run "${retireCommand(plugin, this.#host?.dataDir)}" and turn it off: plugins: { '${plugin}': false }`,
      { retryable: true, details: { ...error.details, plugin }, cause: error },
    )
  }

  #check(options: object | undefined, allowed: ReadonlySet<string>): Call {
    return checkCall(this.#rules, this.#authority?.defaults() ?? {}, options, allowed)
  }

  /**
   * Decides whether a write may be proposed synchronously. Returns the id `space` if it may, and undefined if it must
   * wait.
   *
   * The plugin's own writes always wait for at least a microtask, because the plugin can make them while the node is in
   * the middle of applying a log entry. This method counts such a write in `#deferredWrites` for one microtask.
   *
   * An operation's write waits if its space or slice is not ready (`space` is undefined), or if it would overtake an
   * earlier write. That can be one of the plugin's own writes, a write of an earlier call, or a write of the same call.
   */
  #unlessMustWait(space: number | undefined): number | undefined {
    if (this.#parent === undefined) {
      this.#deferredWrites++
      void Promise.resolve().then(() => this.#deferredWrites--)
      return undefined
    }
    this.#hasWaited ||=
      space === undefined ||
      this.#parent.#deferredWrites > 0 ||
      this.#authority?.steps?.waitToWrite() !== undefined
    return this.#hasWaited ? undefined : space
  }

  /**
   * Keeps the order of the plugin's own first writes. Each of them proposes to create the space or to register the
   * slice, and waits for its own proposal. Once the first proposal is applied, a new write has nothing to wait for, and
   * would overtake those that still wait.
   *
   * An operation's write waits for these writes too. But they never wait for it, because it may itself be waiting for
   * an earlier call that needs one of them.
   *
   * @param needed the version of the slice that the write needs, or `SPACE`. A write waits only for writes that need
   *   the same, because a registration needs every member, and must not hold up writes that need only a majority.
   * @param space the id of the space, or the promise of this write's proposal.
   */
  #inOrder(needed: number, space: number | Promise<number>): number | Promise<number> {
    const earlier = (this.#parent ?? this).#resumed?.get(needed)
    const spaceInTurn = earlier === undefined ? space : Promise.all([space, earlier]).then(([id]) => id)
    if (this.#parent !== undefined || typeof spaceInTurn === 'number') return spaceInTurn
    const all = (this.#resumed ??= new Map())
    const resumed = Promise.allSettled([spaceInTurn, earlier]).then((): void => {
      if (all.get(needed) === resumed) all.delete(needed)
    })
    all.set(needed, resumed)
    return spaceInTurn
  }

  /** Gives the id of the plugin's space, and creates the space if it does not exist yet. */
  #ensureSpace(call: Call): number | Promise<number> {
    const spaceId = this.#parent === undefined ? this.#reads.keyspace()?.id : undefined
    return this.#inOrder(SPACE, spaceId ?? this.#findOrCreateSpace(call))
  }

  async #findOrCreateSpace(call: Call): Promise<number> {
    // Wait for the caller's earlier calls before looking for the space, because one of them may create it.
    const waiting = this.#authority?.steps?.waitToWrite()
    if (waiting !== undefined) await waiting
    const keyspace = this.#reads.keyspace()
    if (keyspace !== undefined) return keyspace.id
    const done = await this.#proposals.propose<SpaceDone>(call, undefined, (writer, origin) =>
      encodeSpace(writer, { space: USERS, ...origin }, this.#plugin),
    )
    return done.space
  }

  /** Whether all keys of this cluster were ever replaced by a restore. */
  get [WAS_RESTORED](): boolean {
    return this.#log().machine.spaceIds.has(RESTORED_SPACE)
  }

  get [IS_SLICE_ACTIVE](): boolean {
    return this.#activeSlice(this.#sliceVersion ?? Infinity) !== undefined
  }

  /**
   * Returns the id of the plugin's space if the slice can take a command of this version, and undefined if the slice
   * must be registered first. The slice must be active (recorded in the replicated state) at this version or a higher
   * one. It also must not be "unused". An unused slice was activated only by its settings, so a member may still lack
   * its code.
   */
  #activeSlice(version: number): number | undefined {
    const { machine } = this.#log()
    const space = this.#reads.keyspace()
    const active = space === undefined ? undefined : machine.active.get(space.id)
    return active !== undefined && active.version >= version && !isUnused(machine, active)
      ? space?.id
      : undefined
  }

  /**
   * Asks the members whether they have this version of the slice, and then activates it, unless that has happened
   * meanwhile. Resolves with the id of the plugin's space.
   */
  async #registerSlice(version: number, call: Call): Promise<number> {
    await this.#proposals.askMembers(this.#log().confirmSlice(this.#plugin, version, call))
    const activeSpace = this.#activeSlice(version)
    if (activeSpace !== undefined) return activeSpace
    const done = await this.#proposals.propose<SpaceDone>(call, undefined, (writer, origin) =>
      encodeSliceRegister(writer, { space: USERS, ...origin }, this.#plugin, version),
    )
    return done.space
  }
}
