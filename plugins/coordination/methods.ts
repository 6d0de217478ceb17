/** The methods that run in the caller's process. Clients load this module, so it imports nothing of the node's side. */
import { withInputAt } from '../../engine/helpers/surplus-options.ts'
import { add, limit, resetLimit } from './limits/methods.ts'
import { elect } from './locks/election.ts'
import { leader, observeLeader } from './locks/leader.ts'
import { lock } from './locks/lock.ts'
import { register, services } from './registry.ts'
import { schedule } from './schedules/schedule.ts'
import { runAndWait } from './schedules/wait-for-run.ts'

export const methods = {
  lock,
  elect: withInputAt(1, elect),
  leader,
  observeLeader: withInputAt(1, observeLeader),
  register: withInputAt(1, register),
  services,
  limit: withInputAt(1, limit),
  resetLimit,
  'limits.add': withInputAt(0, add),
  schedule,
  'schedules.runAndWait': withInputAt(0, runAndWait),
}
