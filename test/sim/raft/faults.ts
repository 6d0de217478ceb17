/**
 * Executes the faults of the plan. Each chooses its node when it is due, and counts only if it took effect.
 */
import { blindLeader, falseAlarm, forgetfulVoter, transfer, usurp } from './coincidences.ts'
import { changeMembership } from './membership-faults.ts'
import { clog, partition, replay, reset } from './network-faults.ts'
import type { Fault } from './plan.ts'
import { crashFor, applyNodeFault } from './process-faults.ts'
import { find } from './targets.ts'
import { later, traceLine, type SimulatedCluster } from './cluster.ts'

export function applyFault(cluster: SimulatedCluster, fault: Fault): void {
  if (cluster.calm) return
  traceLine(cluster, () => `FAULT ${JSON.stringify(fault)}`)
  switch (fault.kind) {
    case 'partition':
      partition(cluster, fault.shape, fault.target, fault.bits, fault.forMs)
      break
    case 'reset':
      reset(cluster, fault.a, fault.b, fault.deafMs)
      break
    case 'clog':
      clog(cluster, fault.from, fault.to, fault.extraMs, fault.forMs)
      break
    case 'replay':
      replay(cluster, fault.picks)
      break
    case 'power-loss':
      cluster.counters['power-loss']++
      fault.downMs.forEach((downMs, slot) => crashFor(cluster, cluster.slots[slot], downMs))
      break
    case 'usurp':
      usurp(cluster, fault)
      break
    case 'forgetful-voter':
      forgetfulVoter(cluster, fault)
      break
    case 'false-alarm':
      falseAlarm(cluster, fault)
      break
    case 'blind-leader':
      blindLeader(cluster, fault)
      break
    case 'crash-installing':
      cluster.whenInstalling = (node) => {
        cluster.whenInstalling = undefined
        later(cluster, 0.01, 'crash while installing', () => crashFor(cluster, node, fault.downMs), node)
      }
      break
    case 'transfer':
      transfer(cluster, fault.to, fault.deafMs)
      break
    case 'membership':
      changeMembership(cluster, fault)
      break
    case 'crash':
    case 'stop':
    case 'pause':
    case 'suspend':
    case 'wall-step':
    case 'disk-stall':
    case 'disk-full':
    case 'fsync-failure':
    case 'tail-loss':
    case 'snapshot': {
      const node = find(cluster, fault.target)
      if (node?.raft) applyNodeFault(cluster, node, fault)
      break
    }
  }
}
