/**
 * Puts the settings of slices into effect, by the rule of agreement.ts: when every member has confirmed that its config
 * requests the same. The command that carries them also activates the slice, which therefore never runs without them.
 *
 * The members are the nodes of a cluster, or the processes on PostgreSQL. The processes that share a node are asked too
 * (member-queries.ts).
 *
 * A plugin that every member must run is activated in the same way (core/host/every-member.ts).
 *
 * Members can turn an active slice off again while it is unused (core/machine/slices/unused-slices.ts). So it is checked once
 * more before its first command.
 */
import { within } from '../../base/deadline.ts'
import { isTransient, retry } from '../../base/retry.ts'
import { ConcordError, messageOf } from '../../errors.ts'
import {
  ONLY_COMMANDS_MARK,
  USERS,
  activeSlice,
  encodeSliceConfigure,
  encodeSpace,
  isUnused,
  needsEveryMember,
  runsOnlyCommands,
  usedSpaceOf,
} from '../../machine/index.ts'
import type { NodeState } from '../node-state.ts'
import type { CallDeadline } from '../replicated-log.ts'
import { ROUND_MS, type SettingsAgreement } from './agreement.ts'
import { type Objection, type OtherMembers, throwIfSliceMissing } from './support-check.ts'

const NOT_YET = 'the cluster uses other values until every member has the same'
/** For one attempt to mark a slice as used. Calls that have time left make another one. */
const FIRST_USE_MS = 5000

export class SliceAgreement {
  readonly #node: NodeState
  readonly #others: Pick<OtherMembers, 'objections'>
  readonly #agreement: SettingsAgreement
  readonly #wanted: ReadonlyMap<string, string>
  /** Slices that were active in this run. If one is not any more, it was retired, and only a command brings it back. */
  readonly #wereActive = new Set<string>()
  /** Slices whose `configure` has failed: another attempt would only repeat the failure on every member. */
  readonly #failed = new Set<string>()
  /** Inactive plugins that every member must run, and that a member has reported as missing. */
  readonly #lacked = new Set<string>()
  /** The attempt that all waiting writes share. */
  #attempt: Promise<void> | undefined
  /** The attempt that the first commands of a slice share, by slice. */
  readonly #firstUses = new Map<string, Promise<void>>()
  /** The last reason that was reported, by slice. */
  readonly #reported = new Map<string, string>()
  #askedAtMs = -Infinity
  #asking = false

  /** @param wanted the settings that this node's config requests, as text, by slice. */
  constructor(
    node: NodeState,
    others: Pick<OtherMembers, 'objections'>,
    agreement: SettingsAgreement,
    wanted: ReadonlyMap<string, string>,
  ) {
    this.#node = node
    this.#others = others
    this.#agreement = agreement
    this.#wanted = wanted
  }

  /** Called at every tick. The leader asks the members about settings that are not in effect; a follower only reports them. */
  maybeAgree(): void {
    if (this.#wanted.size === 0) return
    const pending = this.#pending()
    const node = this.#node
    if (pending.length === 0 || this.#asking || node.nowMs() - this.#askedAtMs < ROUND_MS) return
    // Every member asks early who lacks a plugin: that member may be down when the first write needs the answer.
    if (!node.leads && !pending.some((name) => this.#isUndecided(name)))
      return this.#reportAsFollower(pending)
    this.#asking = true
    this.#askedAtMs = node.nowMs()
    void this.agree({ deadlineMs: node.nowMs() + ROUND_MS })
      // Reported by `agree`, or the leadership has changed.
      .catch(() => undefined)
      .finally(() => (this.#asking = false))
  }

  /** Tries once for each slice whose settings are not in effect. Rejects with the first error, after it has tried all. */
  async agree(deadline: CallDeadline): Promise<void> {
    if (this.#pending().length === 0) return
    // The state may be that of a replay, in which the settings only seem to differ.
    await this.#node.readPoint('strong', 0, deadline)
    const attempts = this.#pending().map((name) =>
      this.#configure(name, false, deadline).catch((error: Error) => {
        this.#report(name, error.message)
        throw error
      }),
    )
    await Promise.allSettled(attempts)
    await Promise.all(attempts)
  }

  /**
   * Activates a slice that has settings, for a command that needs this version. For other slices it only raises the apply
   * version.
   *
   * @throws `SLICE_MISSING`, `NOT_READY` - a member has other options, or could not be asked. `PLUGIN_FAILED`.
   */
  async activate(name: string, version: number, deadline: CallDeadline): Promise<void> {
    const active = activeSlice(this.#node.machine, name)?.version ?? 0
    if (this.#wanted.has(name) && active < Math.min(version, this.#baseVersionOf(name)))
      await this.#configure(name, true, deadline)
    else if (version > 0) await this.#raiseApplyVersion(name, deadline)
  }

  /**
   * Ends the time in which members can do without an active slice. Does nothing for one that they need already.
   *
   * @throws `SLICE_MISSING` - a member has turned the plugin off. `NOT_READY`, `TIMEOUT`.
   */
  async markUsed(name: string, deadline: CallDeadline): Promise<void> {
    const node = this.#node
    const attempt = async (): Promise<void> => {
      const active = activeSlice(node.machine, name)
      if (active === undefined || !isUnused(node.machine, active)) return
      if (!this.#firstUses.has(name)) {
        const marking = this.#askAndMarkUsed(name, active.version)
        this.#firstUses.set(
          name,
          marking.finally(() => this.#firstUses.delete(name)),
        )
      }
      await within(node.ports.clock, deadline, this.#firstUses.get(name)!)
    }
    await retry(
      node.ports.clock,
      deadline,
      attempt,
      (error) => node.refusal === undefined && isTransient(error),
    )
  }

  async #askAndMarkUsed(name: string, version: number): Promise<void> {
    const node = this.#node
    const deadline = { deadlineMs: node.nowMs() + FIRST_USE_MS }
    const question = { kind: 'slice', name, version, isFirstUse: true } as const
    throwIfSliceMissing(name, version, await this.#others.objections(question, deadline))
    await node
      .proposeInternal(
        (writer) => encodeSpace(writer, { space: USERS }, usedSpaceOf(name)),
        deadline.deadlineMs - node.nowMs(),
      )
      .catch((cause: unknown) => {
        // Whatever has become of the mark, the caller's own command was not proposed.
        if (!ConcordError.is(cause) || cause.outcome !== 'unknown') throw cause
        const text = `plugin "${name}": its first use could not be recorded: ${cause.message}`
        throw new ConcordError('NOT_READY', text, { cause, details: { plugin: name } })
      })
  }

  /** See `ManagedLog.confirmEveryMember`. */
  async confirmEveryMember(name: string, deadline: CallDeadline): Promise<boolean> {
    const node = this.#node
    await node.readPoint('leader', 0, deadline)
    const decide = async (): Promise<void> => {
      if (!this.#isUndecided(name)) return
      this.#attempt ??= this.agree({ deadlineMs: node.nowMs() + ROUND_MS }).finally(
        () => (this.#attempt = undefined),
      )
      const failure = await this.#attempt.catch((error: unknown) => error)
      if (!this.#isUndecided(name)) return
      const why = this.#reported.get(name) ?? messageOf(failure)
      const text = `plugin "${name}" would change this write, but is not active yet: ${why}`
      throw new ConcordError('NOT_READY', text, { details: { plugin: name } })
    }
    await retry(
      node.ports.clock,
      deadline,
      decide,
      () => node.refusal === undefined && !this.#failed.has(name),
    )
    return activeSlice(node.machine, name) !== undefined
  }

  /** Every member must run this plugin, and it is not known yet whether they do. */
  #isUndecided(name: string): boolean {
    return this.#isInactive(name) && !this.#lacked.has(name) && !this.isRetired(name)
  }

  /** Every member must run this plugin, and it is not active. */
  #isInactive(name: string): boolean {
    return needsEveryMember(this.#wanted.get(name)!) && activeSlice(this.#node.machine, name) === undefined
  }

  /** Throws if a member objects to the first activation of a plugin that every member must run. */
  #checkEveryMember(name: string, found: readonly Objection[]): void {
    const objection = found.find(({ isAnswer }) => isAnswer) ?? found[0]
    if (objection === undefined || !this.#isInactive(name)) return
    const { member, reason, isAnswer } = objection
    if (isAnswer) this.#lacked.add(name)
    const text = `every member has to confirm that it runs the plugin "${name}"; ${member}: ${reason}`
    throw new ConcordError(isAnswer ? 'SLICE_MISSING' : 'NOT_READY', text, {
      details: { plugin: name, member },
    })
  }

  async #raiseApplyVersion(name: string, deadline: CallDeadline): Promise<void> {
    const { slices, settings } = this.#node.machine
    const applyVersion = slices.get(name)?.applyVersion ?? 0
    if (settings.applyVersion < applyVersion) await this.#agreement.raise({ applyVersion }, deadline)
  }

  async #configure(name: string, isForCommand: boolean, deadline: CallDeadline): Promise<void> {
    const node = this.#node
    const version = this.#baseVersionOf(name)
    const settings = this.#wanted.get(name)!
    // First the question that every version of Concord understands, so that the error names a missing plugin.
    const lacking = await this.#others.objections({ kind: 'slice', name, version }, deadline)
    this.#checkEveryMember(name, lacking)
    throwIfSliceMissing(name, version, lacking)
    const found = await this.#others.objections(
      { kind: 'sliceSettings', name, settings, isForCommand },
      deadline,
    )
    this.#checkEveryMember(name, found)
    const objection = found.find(({ isAnswer }) => isAnswer) ?? found[0]
    if (objection !== undefined) {
      const { member, reason, isAnswer } = objection
      const why = `plugin "${name}": every member has to confirm its replicated options; ${member}: ${reason}`
      throw new ConcordError(isAnswer ? 'SLICE_MISSING' : 'NOT_READY', why, {
        details: { plugin: name, version, member },
      })
    }
    await this.#raiseApplyVersion(name, deadline)
    // Without the mark, an active slice may have been used under a version of Concord that does not record that.
    const active = activeSlice(node.machine, name)
    const text = active === undefined || isUnused(node.machine, active) ? this.#marked(name) : settings
    try {
      await node.proposeInternal(
        (writer) => encodeSliceConfigure(writer, { space: USERS }, name, version, text),
        deadline.deadlineMs - node.nowMs(),
      )
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'PLUGIN_FAILED') this.#failed.add(name)
      throw error
    }
    this.#wereActive.add(name)
    this.#reported.delete(name)
  }

  /** The wanted settings, marked if the slice's code runs only for commands. Members compare them without the mark. */
  #marked(name: string): string {
    const slice = this.#node.machine.slices.get(name)!
    const settings = this.#wanted.get(name)!
    if (slice.change !== undefined || slice.configure !== undefined || needsEveryMember(settings))
      return settings
    return runsOnlyCommands(this.#node.machine, name, this.#baseVersionOf(name), settings)
      ? settings
      : settings + ONLY_COMMANDS_MARK
  }

  /** The slices for which this node's config requests other settings, or a newer version, than the state has. */
  #pending(): string[] {
    const { machine } = this.#node
    const pending: string[] = []
    for (const [name, settings] of this.#wanted) {
      const active = activeSlice(machine, name)
      if (active !== undefined) this.#wereActive.add(name)
      const text = active?.settings?.text
      const isInEffect =
        (text === settings || text === this.#marked(name)) && active!.version >= this.#baseVersionOf(name)
      if (!isInEffect && !this.isRetired(name) && !this.#failed.has(name)) pending.push(name)
    }
    return pending
  }

  #baseVersionOf(name: string): number {
    const { version, baseVersion } = this.#node.machine.slices.get(name)!
    return baseVersion ?? version
  }

  isRetired(name: string): boolean {
    return this.#wereActive.has(name) && activeSlice(this.#node.machine, name) === undefined
  }

  #reportAsFollower(pending: readonly string[]): void {
    const node = this.#node
    const differing = pending.filter((name) => this.#wereActive.has(name) && !this.#reported.has(name))
    if (differing.length === 0) return
    this.#askedAtMs = node.nowMs()
    if (node.status().ready) for (const name of differing) this.#report(name, NOT_YET)
  }

  #report(name: string, why: string): void {
    if (why === this.#reported.get(name)) return
    if (this.#isInactive(name)) this.#node.events.pluginInactive?.(name, why)
    else this.#node.events.sliceDisagreed?.(name, why)
    this.#reported.set(name, why)
  }
}
