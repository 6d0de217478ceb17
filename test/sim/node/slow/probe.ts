/**
 * Looks at one member twice a second, as a health probe would, and checks the promises that hold at every moment:
 * Memory and Honesty. The member also has a mirror of the keys of the load.
 */
import type { Mirror } from '../../../../plugins/event-stream/mirror/types.ts'
import { Violation } from '../../raft/invariants.ts'
import { fail, log, type Member, type SimulatedCluster } from '../cluster.ts'
import { hasSucceeded, LOAD_PREFIX, type OfferedLoad, TIMEOUT_MS } from './load.ts'
import type { SlowPlan } from './plan.ts'

const EVERY_MS = 500
/** The manual says 5 s for a member and 3 s for a mirror. The rest allows for slow passes and heartbeats. */
const MAX_HIDDEN_LAG_MS = { member: 9000, mirror: 6000 }
/** A member at which no call has succeeded for this long must not be ready. */
const MAX_SILENCE_MS = 9000
/** How late a call may end after its deadline. It can end only in the next pass of a busy event loop. */
const LATE_MS = 2000
/** Besides its log, a node writes a piece of each of these: a snapshot, its history, and files that reserve space. */
const OTHER_FILES_BYTES = 4 * 1024 * 1024

export class Probe {
  /** What the member has reported last. */
  isReady = true
  readonly member: Member
  readonly #cluster: SimulatedCluster
  readonly #profile: SlowPlan['profile']
  readonly #mirror: Mirror<unknown>
  #isOver = false

  static async open(cluster: SimulatedCluster, { profile }: SlowPlan, member: Member): Promise<Probe> {
    return new Probe(cluster, profile, member, await member.node!.mirror({ prefix: LOAD_PREFIX }))
  }

  constructor(
    cluster: SimulatedCluster,
    profile: SlowPlan['profile'],
    member: Member,
    mirror: Mirror<unknown>,
  ) {
    this.#cluster = cluster
    this.#profile = profile
    this.member = member
    this.#mirror = mirror
  }

  get isMirrorStale(): boolean {
    return this.#mirror.isStale
  }

  start(load: OfferedLoad): void {
    this.#cluster.simulation.after(EVERY_MS, () => {
      if (this.#isOver) return
      this.member.computer.process?.reach(() => {
        this.#look(load).catch((error: unknown) => fail(this.#cluster, error))
      })
      this.start(load)
    })
  }

  stop(): void {
    this.#isOver = true
    void this.#mirror.close()
  }

  async #look(load: OfferedLoad): Promise<void> {
    const { counters } = this.#cluster
    const { name, node } = this.member
    if (this.#isOver || node === undefined) return
    const { ready, readiness, role, revision, appliedIndex, commitIndex, lastIndex } = await node.status()
    const indexes = `applied ${appliedIndex}, committed ${commitIndex}, last ${lastIndex}`
    log(
      this.#cluster,
      `${name} is ${readiness} as ${role}: ${indexes}, mirror ${this.#mirror.staleMs} ms old`,
    )
    this.isReady = ready
    if (readiness === 'lagging') counters.seenLagging++
    if (this.#mirror.isStale) counters.seenStale++
    this.#checkMemory(load, appliedIndex, commitIndex)
    if (ready) this.#checkReady(load, revision)
    if (!this.#mirror.isStale) this.#checkLag(load, 'mirror', this.#mirror.revision)
  }

  #checkMemory({ calls }: OfferedLoad, appliedIndex: number, commitIndex: number): void {
    const { network, members, simulation } = this.#cluster
    const { member } = this
    const { entryBytes, queueBytes, largeBytes } = this.#profile
    // A leader sends a follower four entries ahead, and the last of them may be a large value.
    const windowBytes = 4 * entryBytes + largeBytes
    const unappliedBytes = member.log.bytesBetween(appliedIndex, commitIndex)
    this.#checkBound('stored but not applied', unappliedBytes, queueBytes + windowBytes)
    for (const { name } of members)
      this.#checkBound(
        `on their way to ${name}`,
        network.queuedBytes(member.name, name),
        queueBytes + windowBytes,
      )
    this.#checkBound(
      'waiting for its disk',
      member.slowDisk?.queuedBytes ?? 0,
      queueBytes + windowBytes + OTHER_FILES_BYTES,
    )
    const oldest = calls.find((call) => call.member === member && call.end === undefined)
    if (oldest?.calledMs !== undefined && simulation.now - oldest.calledMs > TIMEOUT_MS + LATE_MS)
      throw new Violation(
        'memory',
        `${member.name} still holds a ${oldest.kind} from ${Math.round(oldest.calledMs)} ms`,
      )
  }

  #checkBound(what: string, bytes: number, maxBytes: number): void {
    if (bytes <= maxBytes) return
    throw new Violation(
      'memory',
      `${this.member.name} has ${Math.round(bytes)} bytes ${what}, expected at most ${maxBytes}`,
    )
  }

  #checkReady(load: OfferedLoad, revision: number): void {
    this.#checkLag(load, 'member', revision)
    const sinceMs = this.#cluster.simulation.now - MAX_SILENCE_MS
    const calls = load.calls.filter(({ member }) => member === this.member)
    if (calls[0]!.beganMs > sinceMs || calls.some((call) => hasSucceeded(call) && call.end!.atMs > sinceMs))
      return
    throw new Violation(
      'honesty',
      `${this.member.name} is ready, but all its calls have failed for ${MAX_SILENCE_MS} ms`,
    )
  }

  /** A member that is ready, or a mirror that is not stale, must have every put that was acknowledged long ago. */
  #checkLag({ acknowledged }: OfferedLoad, what: 'member' | 'mirror', revision: number): void {
    const missing = acknowledged.find((put) => put.revision > revision)
    if (missing === undefined) return
    const lagMs = Math.round(this.#cluster.simulation.now - missing.atMs)
    if (lagMs <= MAX_HIDDEN_LAG_MS[what]) return
    const claim =
      what === 'member' ? `${this.member.name} is ready` : `the mirror at ${this.member.name} is not stale`
    throw new Violation('honesty', `${claim}, but lacks a put that was acknowledged ${lagMs} ms ago`)
  }
}
