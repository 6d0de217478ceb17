/** Options in the config under `plugins.autopilot`. */
import { optionsSchema } from '../../core/plugin.ts'
import type { Timing } from './policy.ts'

export interface AutopilotOptions {
  /**
   * A learner gets a vote once it has been ready for this long without a break, in ms: 0 to 3,600,000. Default 10,000. The successor
   * of a leaving or silent voter does not wait, nor does a third voter beside two.
   */
  readonly promoteAfterMs?: number | undefined
  /** A voter that is silent for this long loses its vote to a learner, in ms: 100 to 3,600,000. Default 3000. */
  readonly failoverMs?: number | undefined
  /** A learner that is silent for this long, for `failoverMs` and for 3 s is removed, in ms: 1000 to 30 days. Default 60,000. */
  readonly removeAfterMs?: number | undefined
  /** How long `close()` waits for the vote and the leadership to move, in ms: 100 to 600,000. Default 20,000. */
  readonly leaveMs?: number | undefined
}

export const options = optionsSchema<AutopilotOptions, Timing>({
  title: 'AutopilotOptions',
  type: 'object',
  description: 'Keeps the votes of a cluster on members that run. Does nothing without a `cluster` section.',
  additionalProperties: false,
  properties: {
    promoteAfterMs: {
      type: 'integer',
      description:
        'A learner gets a vote once it has been ready for this long without a break. The successor of a leaving or silent voter does not wait, nor does a third voter beside two.',
      minimum: 0,
      maximum: 3_600_000,
      default: 10_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_PROMOTE_AFTER_MS',
    },
    failoverMs: {
      type: 'integer',
      description: 'A voter that is silent for this long loses its vote to a learner.',
      minimum: 100,
      maximum: 3_600_000,
      default: 3000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_FAILOVER_MS',
    },
    removeAfterMs: {
      type: 'integer',
      description:
        'A learner that is silent for this long, and at least 3 s, is removed. After `failoverMs` already if it has left in order, or the cluster has more than 32 members.',
      minimum: 1000,
      maximum: 2_592_000_000,
      default: 60_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_REMOVE_AFTER_MS',
    },
    leaveMs: {
      type: 'integer',
      description:
        "How long `close()` waits for the vote and the leadership to move. Keep it below the platform's grace period.",
      minimum: 100,
      maximum: 600_000,
      default: 20_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTOPILOT_LEAVE_MS',
    },
  },
})
