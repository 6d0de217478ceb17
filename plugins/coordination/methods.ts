/** The methods that run in the caller's process. Clients load this module, so it imports nothing of the node's side. */
import { add, limit, resetLimit } from './limits/methods.ts'
import { elect } from './locks/election.ts'
import { leader, observeLeader } from './locks/leader.ts'
import { lock } from './locks/lock.ts'
import { register, services } from './registry.ts'
import { schedule } from './schedules/schedule.ts'
import { runAndWait } from './schedules/wait-for-run.ts'

export const methods = {
  lock,
  elect,
  leader,
  observeLeader,
  register,
  services,
  limit,
  resetLimit,
  'limits.add': add,
  schedule,
  'schedules.runAndWait': runAndWait,
}
