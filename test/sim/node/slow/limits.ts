/**
 * The capacities of links, disks and event loops during the slowness, and which members they leave able to carry the
 * load. A member is named by its position: 0 is the member that leads when the slowness begins.
 */
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { bytesPerSecondOf, burstBytesOf, type Load } from './load-plan.ts'

export interface LinkLimit {
  readonly kind: 'link'
  readonly from: number
  readonly to: number
  readonly bytesPerSecond: number
}

export interface DiskLimit {
  readonly kind: 'disk'
  readonly member: number
  readonly bytesPerSecond: number
  /** The further time for each write or fsync. */
  readonly latencyMs: number
}

export interface LoopLimit {
  readonly kind: 'loop'
  readonly member: number
  /** How long the application blocks the event loop in each pass. */
  readonly passMs: number
  /** How fast the node applies values while it has the event loop. */
  readonly appliedBytesPerSecond: number
}

export type Limit = LinkLimit | DiskLimit | LoopLimit

/** The bytes a second of a link or a disk after the slowness. */
export const FULL_SPEED = 1e9

/** A link is ample if it has this many times the capacity that the load needs. */
const HEADROOM = 3
/** A disk writes each value to the log and twice to the history of changes, and writes snapshots too. */
const DISK_COPIES = 4
/** A write needs about ten passes and two disk writes, which must fit well into its deadline. */
const AMPLE = { passMs: 120, latencyMs: 100 }
/** The time for an election, or for a leader to notice that its disk is slow. */
const SETTLING_MS = 5000

/** An ample link also carries a large value within a second. */
const ampleLinkOf = (load: Load): number => Math.max(HEADROOM * bytesPerSecondOf(load), load.largeBytes)
const ampleDiskOf = (load: Load): number => DISK_COPIES * ampleLinkOf(load)

/** Most seeds have one weak member, which lacks the capacity for the load. All others have little more than enough. */
export function drawLimits(random: Stream, nodes: number, load: Load): readonly Limit[] {
  const members = Array.from({ length: nodes }, (_, position) => position)
  const weakMember = random.chance(0.2) ? 0 : 1 + random.below(nodes - 1)
  const weakness = random.pick(['none', 'links', 'links to it', 'links from it', 'disk', 'loop'] as const)
  const isWeak = (member: number, ...kinds: (typeof weakness)[]): boolean =>
    member === weakMember && kinds.includes(weakness)
  const scarce = (): number => bytesPerSecondOf(load) * random.scaled(0.1, 0.9)
  const busyShare = random.pick([0, 0.5, 1])
  const limits: Limit[] = []
  for (const member of members) {
    for (const to of members.filter((other) => other !== member)) {
      const isScarce = isWeak(member, 'links', 'links from it') || isWeak(to, 'links', 'links to it')
      const bytesPerSecond = isScarce ? scarce() : ampleLinkOf(load) * random.scaled(1, 10)
      limits.push({ kind: 'link', from: member, to, bytesPerSecond })
    }
    const bytesPerSecond = isWeak(member, 'disk') ? scarce() : ampleDiskOf(load) * random.scaled(1, 10)
    limits.push({ kind: 'disk', member, bytesPerSecond, latencyMs: random.scaled(1, AMPLE.latencyMs) })
    if (isWeak(member, 'loop')) limits.push(drawScarceLoop(random, member, load))
    else if (random.chance(busyShare)) limits.push(drawAmpleLoop(random, member))
  }
  return limits
}

function drawAmpleLoop(random: Stream, member: number): LoopLimit {
  const passMs = random.between(10, AMPLE.passMs)
  return { kind: 'loop', member, passMs, appliedBytesPerSecond: random.scaled(5e7, 5e8) }
}

/** A node gets at most a fifth of a busy event loop, so at this speed it may fall behind in applying. */
function drawScarceLoop(random: Stream, member: number, load: Load): LoopLimit {
  const passMs = random.between(150, 400)
  return { kind: 'loop', member, passMs, appliedBytesPerSecond: ampleLinkOf(load) * random.scaled(0.7, 3) }
}

function isAmple(limit: Limit, load: Load): boolean {
  if (limit.kind === 'link') return limit.bytesPerSecond >= ampleLinkOf(load)
  if (limit.kind === 'loop') return limit.passMs <= AMPLE.passMs
  return limit.bytesPerSecond >= ampleDiskOf(load)
}

/**
 * The members at which calls must succeed: those with an ample disk and event loop, and ample links to and from the
 * leader. There are none unless they are a majority that includes the leader, because Raft does not replace a slow
 * leader that still reaches its followers.
 *
 * @param lastLeader the member that leads when the slowness ends. Its links count too, because neither an election nor
 *   a handover looks at the links of the next leader. The manual states both limits.
 */
export function ableMembers(
  limits: readonly Limit[],
  nodes: number,
  load: Load,
  lastLeader: number,
): readonly number[] {
  const links = limits.filter(({ kind }) => kind === 'link')
  const reachedLast = ableUnder(lastLeader, links, nodes, load)
  return ableUnder(0, limits, nodes, load).filter((position) => reachedLast.includes(position))
}

function ableUnder(leader: number, limits: readonly Limit[], nodes: number, load: Load): readonly number[] {
  const able = new Set(Array.from({ length: nodes }, (_, position) => position))
  for (const limit of limits.filter((each) => !isAmple(each, load))) {
    if (limit.kind !== 'link') able.delete(limit.member)
    else if (limit.from === leader) able.delete(limit.to)
    else if (limit.to === leader) able.delete(limit.from)
  }
  return able.has(leader) && able.size > nodes / 2 ? [...able] : []
}

/** How long after the start of the slowness calls may still fail. Ample links have carried the burst by then. */
export function settlingMsOf(load: Load): number {
  const spareBytesPerSecond = ampleLinkOf(load) - bytesPerSecondOf(load)
  return SETTLING_MS + (1000 * burstBytesOf(load)) / spareBytesPerSecond
}
