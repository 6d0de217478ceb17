/** `ctx.membership` of the plugin that manages the members. Its steps are reported like an operator's calls, for the audit log. */
import { ConcordError } from '../../../core/errors.ts'
import type { AutopilotMembership } from '../../../engine/node/autopilot-membership.ts'
import type { CallDeadline, StartableLog } from '../../../engine/node/replicated-log.ts'
import type { MembershipCallOptions, MembershipControl } from '../../../engine/plugin.ts'
import { type CallRules, OPTIONS, checkCall } from '../../../engine/calls/options/call-options.ts'
import { CONTEXT, CONTROL } from '../../../engine/calls/store/internal.ts'
import { beginAction } from '../../../engine/calls/store/other-actions.ts'
import type { OpenNode } from '../embedded-node.ts'

interface Opening {
  readonly rules: () => CallRules
  readonly late: { readonly node?: OpenNode | undefined }
}

/** An operation of `db.cluster`, and the id of its member. */
type Move = readonly [operation: string, member: string]

/** @param log throws `NOT_READY` before the node runs. */
export function membershipPortOf(opening: Opening, log: () => StartableLog): MembershipControl {
  const autopilot = (): AutopilotMembership => log().autopilot!
  const deadlineOf = (options: MembershipCallOptions | undefined): CallDeadline =>
    checkCall(opening.rules(), {}, options, OPTIONS.call)

  /** A refused step has changed nothing, and a policy may repeat it many times a second: it is not reported. */
  async function reported(work: Promise<void>, moves: () => readonly Move[]): Promise<void> {
    const report = (outcome: { readonly error?: unknown }): void => {
      for (const [operation, target] of moves()) {
        const called = { name: `cluster.${operation}`, effect: 'cluster', actor: undefined, target } as const
        const store = opening.late.node?.[CONTROL].forPlugins
        if (store !== undefined) beginAction(store[CONTEXT], called)?.ended(outcome)
      }
    }
    try {
      await work
    } catch (error) {
      if (ConcordError.is(error) && error.outcome === 'unknown') report({ error })
      throw error
    }
    report({})
  }

  return {
    view: () => autopilot().view(),
    change: async (step, options) =>
      reported(autopilot().change(step, deadlineOf(options)), () => [
        ...movesOf('promote', step.promote),
        ...movesOf('demote', step.demote),
        ...movesOf('removeMember', step.remove),
      ]),
    transferLeadership: async (id, options) =>
      reported(autopilot().transferLeadership(id, deadlineOf(options)), () => [['transferLeadership', id]]),
    onChange: (fn) => autopilot().onChange(fn),
  }
}

const movesOf = (operation: string, ids: readonly string[] | undefined): Move[] =>
  (ids ?? []).map((id) => [operation, id])
