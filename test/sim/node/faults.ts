/** Executes a fault when it is due, on a node that is chosen then. */
import { logDir } from '../../../runtime/storage/file/layout.ts'
import { suspendMachine, stepWall } from '../../../runtime/testing/clocks.ts'
import { DIRECTORY } from '../../../runtime/testing/computer.ts'
import { errorWith } from '../../../runtime/testing/disk.ts'
import { contentsOf, replaceFile } from '../../support/disk-files.ts'
import type { Fault, Target } from './draw-faults.ts'
import { kill, replace, start } from './nodes.ts'
import { addMember, fail, leaderOf, type Member, running, log, type SimulatedCluster } from './cluster.ts'
import { closedNodes } from './watchers.ts'

export function applyFault(cluster: SimulatedCluster, fault: Fault): void {
  if (act(cluster, fault)) cluster.counters[fault.kind]++
}

/** Returns false when there was no node for the fault. */
function act(cluster: SimulatedCluster, fault: Fault): boolean {
  switch (fault.kind) {
    case 'partition':
      return partition(cluster, fault)
    case 'reset':
      return withMember(cluster, fault.a, ({ name }) => {
        const other = cluster.members[fault.b % cluster.members.length]!
        log(cluster, `reset ${name} - ${other.name}`)
        cluster.network.reset(name, other.name)
      })
    case 'crash':
    case 'power':
      return withMember(cluster, fault.target, (member) => {
        down(cluster, member, fault.downMs, fault.kind === 'power')
      })
    case 'blackout':
      cluster.members.forEach((member, at) => {
        down(cluster, member, fault.downMs[at % fault.downMs.length]!, true)
      })
      return true
    case 'stop':
      return withMember(cluster, fault.target, (member) => {
        log(cluster, `${member.name} is asked to stop`)
        const { process } = member.computer
        closedNodes.add(member.node!)
        void member.node!.close()
        cluster.simulation.after(fault.downMs + 2000, () => {
          if (member.computer.process === process) kill(cluster, member)
          start(cluster, member)
        })
      })
    case 'pause':
    case 'suspend':
      return withMember(cluster, fault.target, (member) => pause(cluster, member, fault.forMs, fault.kind))
    case 'wall-step':
      return withMember(cluster, fault.target, ({ name, computer }) => {
        log(cluster, `wall clock of ${name} jumps by ${fault.byMs}`)
        stepWall(computer.clocks, fault.byMs)
      })
    case 'disk-stall':
      return withMember(cluster, fault.target, (member) => {
        member.stallUntil = cluster.simulation.now + fault.forMs
      })
    case 'fsync-failure':
      return withMember(cluster, fault.target, (member) => failFsync(cluster, member, fault.downMs))
    case 'disk-full':
      if (fault.all) {
        for (const member of cluster.members) fillDisk(cluster, member, fault.forMs)
        return true
      }
      return withMember(cluster, fault.target, (member) => fillDisk(cluster, member, fault.forMs))
    case 'rot':
      return rot(cluster, cluster.members[fault.target]!, fault.bits, fault.downMs)
    case 'bug':
      return withMember(cluster, fault.target, (member) => {
        member.hasBug = true
      })
    case 'snapshot':
      return withMember(cluster, fault.target, ({ node }) => {
        node!.cluster.snapshot().catch(() => undefined)
      })
    case 'transfer':
      return withMember(cluster, 'leader', ({ node }) => {
        node!.cluster.transferLeadership().catch(() => undefined)
      })
    case 'replace':
      return ifSpared(cluster, cluster.members[fault.target]!, () =>
        replace(cluster, cluster.members[fault.target]!),
      )
    case 'join':
      if (cluster.members.length >= 7) return false
      start(cluster, addMember(cluster))
      return true
    case 'remove':
      return whileWhole(cluster, () => {
        if (cluster.members.filter(({ isGone }) => !isGone).length <= cluster.profile.nodes) return
        const target = find(cluster, fault.target)
        if (target === undefined || isLastKnown(cluster, target)) return
        log(cluster, `removes ${target.name}`)
        cluster.removals++
        leaderOf(cluster)!
          .node!.cluster.removeMember(target.name)
          .catch(() => undefined)
          .finally(() => cluster.removals--)
      })
  }
}

/** Nodes that join later know only the founders, so one of these must remain. */
function isLastKnown({ members, profile, removals }: SimulatedCluster, target: Member): boolean {
  const founders = members.slice(0, profile.nodes).filter(({ isGone }) => !isGone)
  return removals > 0 || (founders.length === 1 && founders[0] === target)
}

function withMember(cluster: SimulatedCluster, target: Target, strikes: (member: Member) => void): boolean {
  const member = find(cluster, target)
  if (member?.node === undefined) return false
  strikes(member)
  return true
}

function find(cluster: SimulatedCluster, target: Target): Member | undefined {
  return target === 'leader' ? leaderOf(cluster) : cluster.members[target]
}

/**
 * One of two voters must not be lost for good, nor the last node that a new computer with its name would
 * know.
 */
const ifSpared = (cluster: SimulatedCluster, member: Member, strikes: () => void): boolean =>
  cluster.voters > 2 && !isLastKnown(cluster, member) && whileWhole(cluster, strikes)

/** Only one copy may be lost at a time, and only while the others can provide a new one. */
function whileWhole(cluster: SimulatedCluster, strikes: () => void): boolean {
  const isWhole = cluster.members.every(({ node, isGone }) => isGone || node !== undefined)
  if (!isWhole || cluster.wounded !== undefined || leaderOf(cluster) === undefined) return false
  strikes()
  return true
}

function down(cluster: SimulatedCluster, member: Member, downMs: number, power: boolean): void {
  if (member.computer.process === undefined) return
  kill(cluster, member, power)
  cluster.simulation.after(downMs, () => start(cluster, member))
}

function partition(cluster: SimulatedCluster, fault: Extract<Fault, { kind: 'partition' }>): boolean {
  const names = cluster.members.map(({ name }) => name)
  const target = find(cluster, fault.target)?.name
  if (target === undefined || names.length < 2) return false
  const { network } = cluster
  log(cluster, `partition: ${fault.shape} ${target} ${fault.bits & 15}`)
  if (fault.shape === 'isolate') network.partition([target], without(names, target))
  else if (fault.shape === 'one-way') for (const other of without(names, target)) network.cut(other, target)
  else {
    const side = names.filter((_, at) => ((fault.bits >> at) & 1) === 1)
    network.partition(
      side,
      names.filter((name) => !side.includes(name)),
    )
  }
  cluster.simulation.after(fault.forMs, () => {
    log(cluster, 'heals')
    network.heal()
  })
  return true
}

const without = (names: readonly string[], name: string): string[] => names.filter((other) => other !== name)

export function pause(
  cluster: SimulatedCluster,
  { name, computer }: Member,
  forMs: number,
  kind: 'pause' | 'suspend',
): void {
  const { process } = computer
  if (process === undefined || process.isPaused) return
  log(cluster, `${name}: ${kind} for ${forMs.toFixed(1)}`)
  process.pause()
  cluster.simulation.after(forMs, () => {
    if (computer.process !== process || !process.isPaused) return
    log(cluster, `${name} goes on`)
    if (kind === 'suspend') suspendMachine(computer.clocks, forMs)
    process.resume()
  })
}

/** The failed pages then count as clean: a power loss may leave or lose them. */
function failFsync(cluster: SimulatedCluster, member: Member, downMs: number): void {
  const { disk } = member.computer
  disk.faults.sync = () => {
    disk.faults = {}
    log(cluster, `an fsync of ${member.name} fails`)
    cluster.simulation.after(5, () => down(cluster, member, downMs, true))
    throw errorWith('EIO', 'input/output error')
  }
}

function fillDisk(cluster: SimulatedCluster, member: Member, forMs: number): void {
  log(cluster, `the disk of ${member.name} is full`)
  const { computer } = member
  const { disk } = computer
  const before = disk.totalBytes
  if (before === 0) return
  disk.totalBytes = 0
  cluster.simulation.after(forMs, () => {
    disk.totalBytes = before
  })
}

function rot(cluster: SimulatedCluster, member: Member, bits: number, downMs: number): boolean {
  return ifSpared(cluster, member, () => {
    kill(cluster, member)
    const { disk } = member.computer
    const files = [...disk.names.keys()].filter((path) => path.startsWith(logDir(DIRECTORY))).sort()
    const path = files[bits % files.length]
    if (path !== undefined) {
      const bytes = contentsOf(disk, path)
      const used = bytes.findLastIndex((byte) => byte !== 0) + 1
      const at = used === 0 ? 0 : (bits >>> 4) % used
      bytes[at]! ^= 1 << (bits & 7)
      replaceFile(disk, path, bytes)
      member.log.isRotten = true
      cluster.wounded = member.name
      log(cluster, `${path} of ${member.name} has another byte at ${at}`)
    }
    cluster.simulation.after(downMs, () => start(cluster, member))
  })
}

/** Ends all faults, for the part of a run that checks the recovery. */
export function repair(cluster: SimulatedCluster): void {
  cluster.isHealed = true
  cluster.network.heal()
  cluster.network.loses = undefined
  for (const member of cluster.members) {
    member.stallUntil = 0
    member.hasBug = false
    member.computer.disk.faults = {}
    member.computer.disk.totalBytes = 1024 ** 3
    member.computer.process?.resume()
    start(cluster, member)
  }
  if (running(cluster).length === 0 && cluster.members.every(({ isGone }) => isGone))
    fail(cluster, new Error('all gone'))
}
