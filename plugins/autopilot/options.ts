/** Options in the config under `plugins.autopilot`. */
import { optionsSchema } from '../../engine/plugin.ts'
import type { Timing } from './policy.ts'

export interface AutopilotOptions {
  /**
   * Accepts that the data is lost when all instances are replaced at once. Without it, a node starts only if the plugin
   * `backup` has a destination outside the data directory, or with `storage: 'memory'`. Default false.
   */
  readonly ephemeral?: boolean | undefined
  /**
   * How long a learner (a member without a vote) must be ready without interruption before it becomes a voter. A
   * learner does not have to wait if it replaces a voter that is leaving or has stopped answering, or if the cluster
   * has two voters and needs a third. In milliseconds, from 0 to 3,600,000. Default 10,000.
   */
  readonly promoteAfterMs?: number | undefined
  /**
   * If a voter does not answer for this long, its vote is given to a learner (a member without a vote). In
   * milliseconds, from 100 to 3,600,000. Default 3000.
   */
  readonly failoverMs?: number | undefined
  /**
   * If a learner (a member without a vote) does not answer for this long, it is removed from the cluster. The leader
   * waits at least `failoverMs` and at least 3 seconds. In a cluster of more than 32 members, it waits only for that
   * minimum. The exception is a learner that announced its shutdown: it is removed after `failoverMs`, unless an
   * operator had demoted it. In milliseconds, from 1000 to 30 days. Default 60,000.
   */
  readonly removeAfterMs?: number | undefined
  /**
   * How long `db.close()` waits for other members to take over this node's vote and, if it is the leader, its
   * leadership. Keep it shorter than the time that your platform gives a process to shut down before killing it. In
   * milliseconds, from 100 to 600,000. Default 20,000.
   */
  readonly leaveMs?: number | undefined
}

export interface AutopilotConfig extends Timing {
  readonly ephemeral: boolean
}

export const options = optionsSchema<AutopilotOptions, AutopilotConfig>({
  title: 'AutopilotOptions',
  type: 'object',
  description:
    'Manages the members of a cluster automatically, so that the voters are always members that are running. It does nothing if the config has no `cluster` section.',
  additionalProperties: false,
  properties: {
    ephemeral: {
      type: 'boolean',
      description:
        "Accepts that the data is lost when all instances are replaced at once. Without it, a node starts only if the plugin `backup` has a destination outside the data directory, or with `storage: 'memory'`.",
      default: false,
      'x-env': 'CONCORD_AUTOPILOT_EPHEMERAL',
    },
    promoteAfterMs: {
      type: 'integer',
      description:
        'How long a learner (a member without a vote) must stay reachable and up to date before it can become a voter. The wait is skipped when a voter is needed at once: to replace one that is leaving or unreachable, or to go from two voters to three.',
      minimum: 0,
      maximum: 3_600_000,
      default: 10_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_PROMOTE_AFTER_MS',
    },
    failoverMs: {
      type: 'integer',
      description:
        'If a voter does not answer for this long, its vote is given to a learner (a member without a vote).',
      minimum: 100,
      maximum: 3_600_000,
      default: 3000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_FAILOVER_MS',
    },
    removeAfterMs: {
      type: 'integer',
      description:
        'How long a learner (a member without a vote) may be unreachable before it is removed from the cluster. A removed node that comes back has to fetch all data again. This wait is normally skipped for a learner that has announced its shutdown. In a cluster of more than 32 members, the wait is cut to 3 seconds, to keep room for new members.',
      minimum: 1000,
      maximum: 2_592_000_000,
      default: 60_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_REMOVE_AFTER_MS',
    },
    leaveMs: {
      type: 'integer',
      description:
        "When a node shuts down, other members take over its roles as a voter and as the leader. This option says how long `db.close()` waits for the handover. Keep it shorter than your platform's grace period between SIGTERM and SIGKILL.",
      minimum: 100,
      maximum: 600_000,
      default: 20_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_LEAVE_MS',
    },
  },
})
