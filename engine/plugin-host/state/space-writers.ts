/**
 * Keeps a plugin's writes in the order in which they were made, even if nobody awaits them, and even if the first of
 * them has to create the plugin's space (its own set of keys) or register its slice (its part of the state machine).
 *
 * There are two kinds of writer. `PluginWriter` writes in the plugin's name. A `CallWriter` writes for one call of an
 * operation, and also follows the earlier calls of the same caller. A call's writes wait for the plugin's own writes.
 * But those never wait for a call, because it may itself be waiting for an earlier call that needs one of them.
 *
 * Every write uses its writer in the same way, and proposes its command as soon as it has the id of the space:
 *
 *     const space = writer.tryWithoutWaiting(idIfReady) ?? (await writer.waitForSpace(call))
 *
 * A further `await` on this path, in one kind of write only, would let the other kinds overtake it.
 */
import { type SpaceDone, USERS, encodeSpace } from '../../../core/machine/index.ts'
import { type Call, checkCall } from '../../calls/call-options.ts'
import type { WriteStep } from '../../calls/order/steps.ts'
import { SpaceProposals, type WriteAuthority } from './space-proposals.ts'
import type { SpaceParts } from './space.ts'

/** What a write needs before it can be proposed: the space, or a version of the slice. */
type Prerequisite = 'space' | number

/** The id of the space, or a promise of it while the prerequisite is being created. */
type SpaceId = number | Promise<number>

export abstract class SpaceWriter extends SpaceProposals {
  readonly parts: SpaceParts
  /** The caller for whom this writer acts. Undefined if it acts for the plugin itself. */
  readonly authority: WriteAuthority | undefined

  constructor(parts: SpaceParts, authority?: WriteAuthority) {
    super(parts.log, parts.host?.isTransient === true ? parts.plugin : undefined, authority)
    this.parts = parts
    this.authority = authority
  }

  /**
   * Announces a write. Returns `readySpace` if it may be proposed synchronously, and undefined if it must wait.
   *
   * @param readySpace the id of the space, or undefined if the write's prerequisite is missing.
   */
  abstract tryWithoutWaiting(readySpace: number | undefined): number | undefined

  /** Gives the id of the space when it is the write's turn. Creates the space if it does not exist yet. */
  abstract waitForSpace(call: Call): SpaceId

  /** Gives `space` after the plugin's earlier writes with the same prerequisite have stopped waiting. */
  abstract afterEarlierWrites(prerequisite: Prerequisite, space: SpaceId): SpaceId

  checkOptions(options: object | undefined, allowed: ReadonlySet<string>): Call {
    return checkCall(this.parts.rules, this.authority?.defaults() ?? {}, options, allowed)
  }

  /** Registers a write of an ordered operation as a "step", so that the caller's later writes can wait for it. */
  beginStep(): WriteStep | undefined {
    return this.authority?.steps?.beginWrite(false)
  }

  /** Returns undefined if there is nothing to wait for. */
  waitForEarlierCalls(): Promise<void> | undefined {
    return this.authority?.steps?.waitToWrite()
  }

  protected async findOrCreateSpace(call: Call): Promise<number> {
    // Wait before looking for the space, because an earlier call may create it.
    const earlierCalls = this.waitForEarlierCalls()
    if (earlierCalls !== undefined) await earlierCalls
    const keyspace = this.parts.reads.keyspace()
    if (keyspace !== undefined) return keyspace.id
    const done = await this.propose<SpaceDone>(call, undefined, (writer, origin) =>
      encodeSpace(writer, { space: USERS, ...origin }, this.parts.plugin),
    )
    return done.space
  }
}

export class PluginWriter extends SpaceWriter {
  #deferredWrites = 0
  /**
   * Resolves when the writes that wait for a prerequisite have resumed. Each prerequisite has its own entry, because a
   * registration needs every member, and must not hold up writes that need only a majority.
   */
  readonly #resumed = new Map<Prerequisite, Promise<void>>()

  /** Whether a write is waiting for its first microtask. */
  get hasDeferredWrites(): boolean {
    return this.#deferredWrites > 0
  }

  /** Always waits for a microtask, because the plugin can write while the node is applying an entry. */
  tryWithoutWaiting(): undefined {
    this.#deferredWrites++
    void Promise.resolve().then(() => this.#deferredWrites--)
    return undefined
  }

  waitForSpace(call: Call): SpaceId {
    const existingSpace = this.parts.reads.keyspace()?.id
    return this.afterEarlierWrites('space', existingSpace ?? this.findOrCreateSpace(call))
  }

  /**
   * Each of the first writes proposes to create its prerequisite, and waits for its own proposal. Once the first
   * proposal is applied, a new write has nothing to wait for, and would overtake those that still wait. So a write that
   * waits also makes later writes wait.
   */
  afterEarlierWrites(prerequisite: Prerequisite, space: SpaceId): SpaceId {
    const earlierWrites = this.#resumed.get(prerequisite)
    const spaceInTurn = this.afterWaitingWrites(prerequisite, space)
    if (typeof spaceInTurn === 'number') return spaceInTurn
    const resumed = Promise.allSettled([spaceInTurn, earlierWrites]).then((): void => {
      const isLastWrite = this.#resumed.get(prerequisite) === resumed
      if (isLastWrite) this.#resumed.delete(prerequisite)
    })
    this.#resumed.set(prerequisite, resumed)
    return spaceInTurn
  }

  /** Like `afterEarlierWrites`, but makes no later write wait. */
  afterWaitingWrites(prerequisite: Prerequisite, space: SpaceId): SpaceId {
    const earlierWrites = this.#resumed.get(prerequisite)
    if (earlierWrites === undefined) return space
    return Promise.all([space, earlierWrites]).then(([id]) => id)
  }
}

export class CallWriter extends SpaceWriter {
  readonly #pluginWriter: PluginWriter
  /** Whether a write of this call has had to wait. Never reset, so that no later write overtakes that write. */
  #hasWaited = false

  constructor(parts: SpaceParts, authority: WriteAuthority, pluginWriter: PluginWriter) {
    super(parts, authority)
    this.#pluginWriter = pluginWriter
  }

  tryWithoutWaiting(readySpace: number | undefined): number | undefined {
    if (this.#hasWaited) return undefined
    this.#hasWaited =
      readySpace === undefined ||
      this.#pluginWriter.hasDeferredWrites ||
      this.waitForEarlierCalls() !== undefined
    return this.#hasWaited ? undefined : readySpace
  }

  waitForSpace(call: Call): SpaceId {
    return this.afterEarlierWrites('space', this.findOrCreateSpace(call))
  }

  afterEarlierWrites(prerequisite: Prerequisite, space: SpaceId): SpaceId {
    return this.#pluginWriter.afterWaitingWrites(prerequisite, space)
  }
}
