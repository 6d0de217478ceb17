/**
 * Proposes a plugin's writes in the order in which they were made, even if nobody awaits them. A writer acts either for
 * the plugin itself, or for one call of an operation (a method that the plugin adds to the store).
 *
 * The plugin's "space" is its own set of keys, and its "slice" is its part of the state machine. The first write that
 * needs one of them creates it.
 *
 * | A write of | is proposed synchronously | otherwise it waits for                                                |
 * |------------|---------------------------|-----------------------------------------------------------------------|
 * | the plugin | never                     | its space or slice, and the plugin's queued writes                    |
 * | a call     | if `canProposeNow`        | the same, and the earlier calls of its caller                         |
 *
 * Invariants:
 * - The plugin's own writes never wait for a call, because that call may be waiting for one of them.
 * - Once a write of a call has waited, all later writes of that call wait too, so that they cannot overtake it.
 * - A write that has waited is proposed directly after the `await` for its turn. Only `write` and `whenSliceIsReady`
 *   have such an `await`, so all kinds of write resume in the order of their turns.
 */
import type { Writer } from '../../../core/codec/bytes.ts'
import type { CommandResult, Header, SpaceDone } from '../../../core/machine/index.ts'
import { USERS, encodeSliceRegister, encodeSpace } from '../../../core/machine/index.ts'
import { type Call, checkCall } from '../../calls/call-options.ts'
import type { WriteStep } from '../../calls/order/steps.ts'
import { relay } from '../../node/waiters.ts'
import { type SpaceParts, spaceOfActiveSlice } from './space-parts.ts'
import { SpaceProposals, type WriteAuthority, headerOf } from './space-proposals.ts'

/** A `put`, `delete` or `txn` whose arguments are valid. */
interface KeyWrite<Done, Result> {
  readonly call: Call
  readonly encode: (bytes: Writer, header: Header, maxBytes: number) => void
  /** Turns the state machine's answer into the result, or throws. */
  readonly toResult: (done: Done) => Result
  readonly hasChangedKeys: (done: Done) => boolean
}

export class SpaceWriter extends SpaceProposals {
  readonly parts: SpaceParts
  /** Whether a write of this writer's call has had to wait. Never reset. */
  #hasCallWaited = false

  constructor(parts: SpaceParts, authority?: WriteAuthority) {
    super(parts.log, parts.host?.isTransient === true ? parts.plugin : undefined, authority)
    this.parts = parts
  }

  /** Carries out a `put`, `delete` or `txn`. `check` runs at once. If it throws, the returned promise rejects. */
  write<Done extends CommandResult, Result = Done>(check: () => KeyWrite<Done, Result>): Promise<Result> {
    const step = this.beginStep()
    const result = relay(this.#write(check, step), step)
    step?.returnedAs(result)
    return result
  }

  async #write<Done extends CommandResult, Result>(check: () => KeyWrite<Done, Result>, step?: WriteStep) {
    const { call, encode, toResult, hasChangedKeys } = check()
    const readySpace = this.parts.reads.keyspace()?.id
    const isNow = readySpace !== undefined && this.canProposeNow()
    const space = isNow ? readySpace : await this.#waitForSpace(readySpace, call)
    const done = await this.propose<Done>(call, step, (bytes, origin, maxBytes) =>
      encode(bytes, headerOf(space, call, origin), maxBytes),
    )
    const result = toResult(done)
    if (hasChangedKeys(done)) this.authority?.changed()
    return result
  }

  checkOptions(options: object | undefined, allowed: ReadonlySet<string>): Call {
    return checkCall(this.parts.rules, this.authority?.defaults() ?? {}, options, allowed)
  }

  /** Registers a write with its call, so that the caller's later writes can wait for it. Undefined if none need to. */
  beginStep(): WriteStep | undefined {
    return this.authority?.steps?.beginWrite(false)
  }

  /** Whether a write whose space or slice is ready may be proposed synchronously. */
  canProposeNow(): boolean {
    // The plugin itself may be writing while the node is in the middle of applying an entry.
    if (this.authority === undefined) return false
    if (this.#hasCallWaited || this.parts.ownWrites.hasNewWrites) return false
    return this.authority.steps?.waitToWrite() === undefined
  }

  /** Calls `propose` with the id of the space when it is the turn of a command to the slice. Registers it if needed. */
  async whenSliceIsReady(version: number, call: Call, propose: (space: number) => void): Promise<void> {
    const { parts, authority } = this
    const register = (): Promise<number> => this.#registerSlice(version, call)
    if (authority === undefined)
      return propose(await parts.ownWrites.enqueue(version, spaceOfActiveSlice(parts, version), register))

    this.#hasCallWaited = true
    const earlierCalls = authority.steps?.waitToWrite()
    if (earlierCalls !== undefined) await earlierCalls
    const readySpace = spaceOfActiveSlice(parts, version)
    const space = readySpace === undefined ? register() : Promise.resolve(readySpace)
    propose(await parts.ownWrites.afterQueued(version, space))
  }

  /** Resolves with the id of the space when it is the turn of a `put`, `delete` or `txn`. */
  #waitForSpace(readySpace: number | undefined, call: Call): Promise<number> {
    const { ownWrites } = this.parts
    if (this.authority === undefined)
      return ownWrites.enqueue('space', readySpace, () => this.#findOrCreateSpace(call))

    this.#hasCallWaited = true
    return ownWrites.afterQueued('space', this.#findOrCreateSpace(call))
  }

  async #findOrCreateSpace(call: Call): Promise<number> {
    // Wait before looking for the space, because an earlier call may create it.
    const earlierCalls = this.authority?.steps?.waitToWrite()
    if (earlierCalls !== undefined) await earlierCalls
    const keyspace = this.parts.reads.keyspace()
    if (keyspace !== undefined) return keyspace.id
    const done = await this.propose<SpaceDone>(call, undefined, (bytes, origin) =>
      encodeSpace(bytes, { space: USERS, ...origin }, this.parts.plugin),
    )
    return done.space
  }

  /** Asks the members whether they have this version of the slice, and activates it unless that happened meanwhile. */
  async #registerSlice(version: number, call: Call): Promise<number> {
    const { plugin, log } = this.parts
    await this.askMembers(log().confirmSlice(plugin, version, call))
    const activeSpace = spaceOfActiveSlice(this.parts, version)
    if (activeSpace !== undefined) return activeSpace
    const done = await this.propose<SpaceDone>(call, undefined, (bytes, origin) =>
      encodeSliceRegister(bytes, { space: USERS, ...origin }, plugin, version),
    )
    return done.space
  }
}
