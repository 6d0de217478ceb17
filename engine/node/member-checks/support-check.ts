/**
 * The questions that a node asks the other members before it uses a feature, and how a member answers them.
 *
 * Members can run different versions of Concord, with different plugins and configs. A member stops if it meets a log
 * entry that it cannot apply. So a setting or a slice (a plugin's part of the replicated state machine) enters the log
 * only when every member supports it. An objection is a member's "no", or its failure to answer.
 *
 * A slice is active once the log has introduced it, and retired once the log has removed it again. The setting
 * `applyVersion` is the version of the rules by which all members apply the log.
 *
 * This file sends nothing. agreement.ts, slice-agreement.ts and member-queries.ts ask the questions through
 * `OtherMembers`. `objectionTo` computes the answer to a `SupportQuestion`. Under Raft it runs on the member that is
 * asked. On PostgreSQL, the process that asks runs it on the report of each other process.
 */
import type { MemberState, MemberStatus } from '../../../core/api/status.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type SettingBounds, checkSettings } from '../../../core/machine/settings.ts'
import type { ConfirmedVersions } from '../../ports.ts'
import type { Index } from '../../../core/raft/index.ts'
import type { CallDeadline } from '../replicated-log.ts'
import type { SettingValues } from './member-data.ts'

export type SupportQuestion =
  /** Whether the member supports these settings, and has them in its config (except `applyVersion`). */
  | { readonly kind: 'settings'; readonly values: SettingValues }
  /**
   * Whether the member has this slice, at this version or above. `isFirstUse` is set before the first command of a
   * slice that is already active. All members have had the plugin then, but some may have turned it off since.
   */
  | { readonly kind: 'slice'; readonly name: string; readonly version: number; readonly isFirstUse?: true }
  /**
   * Whether the member's config requests these settings for a slice. `isForCommand` is set if a command waits for the
   * slice. Only then does a member agree to bring back a slice that it has seen retired.
   */
  | {
      readonly kind: 'sliceSettings'
      readonly name: string
      readonly settings: string
      readonly isForCommand: boolean
    }

export type Question =
  | SupportQuestion
  /** Whether the member can start without the slices that were retired up to `index`. */
  | { readonly kind: 'retired'; readonly index: Index }

/** How a node learns about the other members. Under Raft it calls them (engine/raft-driver/cluster/peer-queries.ts). */
export interface OtherMembers {
  /** The objections of all other members, learners included. */
  objections(question: Question, deadline: CallDeadline): Promise<Objection[]>
  /** The status of all members, including this node, whose state is `ownState`. */
  statuses(ownState: MemberState, deadline: CallDeadline): Promise<MemberStatus[]>
}

/** What the code of a member supports, and what its config requests. */
export interface Support {
  readonly bounds: SettingBounds
  readonly settings: SettingValues
  readonly slices: readonly {
    readonly name: string
    readonly version: number
    /** Absent for a slice without settings. */
    readonly settings?: string | undefined
    /** Whether the slice was retired since the member started. */
    readonly isRetired: boolean
  }[]
}

export interface Objection {
  /** The name of the member. */
  readonly member: string
  readonly reason: string
  /** False: the member did not answer, and `reason` is the error of the call. */
  readonly isAnswer: boolean
}

export const WAS_RETIRED = 'the slice was retired; restart that member to bring it back'

/** Answers a question for the member that `support` describes. Returns the reason for a "no", or `''` for a "yes". */
export function objectionTo(support: Support, question: SupportQuestion): string {
  if (question.kind === 'settings') return objectionToSettings(support, question.values)
  const slice = support.slices.find(({ name }) => name === question.name)
  if (question.kind === 'slice') {
    if (slice === undefined) return 'it does not have the plugin, or has it off'
    return slice.version >= question.version ? '' : `it has version ${slice.version} of its commands`
  }
  if (slice?.isRetired === true && !question.isForCommand) return WAS_RETIRED
  return slice?.settings === question.settings ? '' : 'its config has other options for the plugin'
}

function objectionToSettings({ bounds, settings }: Support, values: SettingValues): string {
  const lack = checkSettings(values, bounds)
  if (lack !== undefined) return lack.message
  const differingName = Object.keys(values).find(
    (name) => name !== 'applyVersion' && settings[name] !== values[name],
  )
  return differingName === undefined
    ? ''
    : `its config has ${differingName} ${String(settings[differingName] ?? 'not set')}`
}

/**
 * Whether the versions that a member has confirmed earlier already answer the question with "yes", so that the member
 * need not be asked. This works only for the version of a slice and for `applyVersion`. A question about options needs
 * a fresh answer, because a member that is down may be having its config changed.
 */
export function isConfirmedBy(versions: ConfirmedVersions, question: Question): boolean {
  if (question.kind === 'slice')
    return versions.slices.some(([name, version]) => name === question.name && version >= question.version)
  if (question.kind !== 'settings') return false
  const { applyVersion = Infinity, ...others } = question.values
  return Object.keys(others).length === 0 && applyVersion <= versions.applyVersion
}

/**
 * Throws if there is an objection to a slice. Prefers to report a member's "no" over another member's silence.
 *
 * @throws `SLICE_MISSING`, `NOT_READY` - a member has objected, or could not be asked. Nothing was done.
 */
export function throwIfSliceMissing(name: string, version: number, objections: readonly Objection[]): void {
  const objection = objections.find(({ isAnswer }) => isAnswer) ?? objections[0]
  if (objection === undefined) return
  const { member, reason, isAnswer } = objection
  const details = { plugin: name, version, member }
  if (!isAnswer) {
    const text = `plugin "${name}": every member has to confirm version ${version} of the plugin first; ${member}: ${reason}`
    throw new ConcordError('NOT_READY', text, { details })
  }
  const text = `plugin "${name}": ${member} cannot apply its commands (version ${version}): ${reason}. Turn it on at every node of the store, in that version or a later one, and call again`
  throw new ConcordError('SLICE_MISSING', text, { details })
}
