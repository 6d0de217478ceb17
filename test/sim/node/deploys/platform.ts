/** What a platform such as Kubernetes does to the instances, and what operators do to the members. */
import { ConcordError } from '../../../../core/errors.ts'
import { status } from '../../../../core/raft/index.ts'
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { Violation } from '../../raft/invariants.ts'
import { type ChangeKind, MOST_INSTANCES } from './plan.ts'
import type { Traffic } from './traffic.ts'
import { type Choices, hasVote, leaderOf, votesFor } from './votes.ts'
import { type Instance, LEAVE_MS, type World, serves } from './world.ts'

/** Longer than any fault, and than the time after which founders give up on one that has died. */
const READY_MS = 100_000
/** For a `close()` without faults: far below the time at which it gives up. */
const ORDERLY_CLOSE_MS = LEAVE_MS / 2
/** For a vote that does not wait: well below the shortest `promoteAfterMs`. */
const AT_ONCE_MS = 1000
/** The default of `failoverMs`. */
const FAILOVER_MS = 3000

export class Platform {
  readonly choices: Choices = new Map()
  readonly #world: World
  readonly #traffic: Traffic

  constructor(world: World, traffic: Traffic) {
    this.#world = world
    this.#traffic = traffic
  }

  async change(kind: ChangeKind, chance: Stream): Promise<void> {
    this.#world.log(`CHANGE ${kind}`)
    if (kind === 'demote' || kind === 'promote') return this.#operate(kind, chance)
    this.#world.counters[kind]++
    if (kind === 'scale')
      return this.scaleTo(chance.chance(0.3) ? 1 : 2 + chance.below(MOST_INSTANCES - 1), chance)
    const olds = shuffled(this.#world.instances, chance)
    const size = kind === 'blueGreen' ? olds.length : 1 + chance.below(Math.ceil(olds.length / 3))
    while (olds.length > 0) {
      const batch = olds.splice(0, size)
      const stopsFirst = kind === 'unavailable' && this.hasHeirBeside(batch)
      if (!stopsFirst) await this.startNew(batch.length, chance)
      // A platform creates the replacement as soon as it has told the old instance to stop.
      await Promise.all([this.#stop(batch, chance), stopsFirst && this.startNew(batch.length, chance)])
    }
  }

  /** Starts new instances within `spreadMs`, and waits until they are ready or gone. */
  async startNew(count: number, chance: Stream, spreadMs = 200): Promise<void> {
    const world = this.#world
    const add = async (): Promise<Instance> => {
      await world.sleep(chance.between(0, spreadMs))
      return world.add()
    }
    await this.requireReady(await Promise.all(Array.from({ length: count }, add)))
  }

  requireReady(instances: readonly Instance[]): Promise<void> {
    const world = this.#world
    return world.require('every instance becomes ready', READY_MS, () => {
      const late = instances.find((one) => !one.isReady && !one.isRetiring && world.instances.includes(one))
      return late && `${late.name} is not`
    })
  }

  /** Whether an instance that may vote still serves without these. Otherwise no policy can keep the data. */
  hasHeirBeside(instances: readonly Instance[]): boolean {
    return this.#heirs.some((one) => !instances.includes(one))
  }

  get #heirs(): Instance[] {
    const mayVote = ({ log }: Instance): boolean => (this.choices.get(log?.id ?? '') ?? 'voter') === 'voter'
    return this.#world.instances.filter((one) => serves(one) && mayVote(one))
  }

  /** Stops these instances at about the same time, as soon as another one serves. */
  async #stop(instances: readonly Instance[], chance: Stream): Promise<void> {
    const world = this.#world
    while (!this.hasHeirBeside(instances)) await this.startNew(1, chance)
    for (const instance of instances) instance.isRetiring = true
    const startMs = world.now
    const votes = votesFor(Math.min(world.instances.filter(hasVote).length, this.#heirs.length))
    const spreadMs = chance.pick([0, 0, 30, 500])
    const stop = async (instance: Instance): Promise<void> => {
      await world.sleep(chance.between(0, spreadMs))
      // A process that a fault has killed may return with its disk, and is then stopped again.
      while (world.instances.includes(instance)) {
        if (instance.isFaulty || instance.db === undefined) await world.sleep(100)
        else if (await this.close(instance)) world.remove(instance)
      }
    }
    await Promise.all(instances.map(stop))
    await this.#requireVotes('a leaving voter gets its successor at once', votes, startMs)
  }

  async requireThirdVoter(): Promise<void> {
    const { instances, now, orderlySinceMs } = this.#world
    const voters = instances.filter(hasVote)
    if (orderlySinceMs > now || voters.length !== 2 || this.#heirs.length <= 2) return
    // A third voter that has crashed keeps its vote for `failoverMs`.
    if (voters[0]!.log!.membership.voters.length > 2) await this.#world.sleep(FAILOVER_MS)
    await this.#requireVotes('two voters get a third at once', 3, now)
  }

  /** Holds unless there has been a fault since `sinceMs`. */
  #requireVotes(invariant: string, least: number, sinceMs: number): Promise<void> {
    const world = this.#world
    return world.require(invariant, AT_ONCE_MS, () => {
      const { length } = world.instances.filter(hasVote)
      return length >= least || world.orderlySinceMs > sinceMs
        ? undefined
        : `${length} instances vote, expected ${least}`
    })
  }

  /** Closes the store and ends the process. False if it was killed meanwhile. */
  async close(instance: Instance): Promise<boolean> {
    const world = this.#world
    const { name, db } = instance
    const startMs = world.now
    world.log(`CLOSE ${name}`)
    world.counters.stopped++
    if (leaderOf(world) === instance) world.counters.leadersStopped++
    for (const other of world.instances.filter(serves).slice(-2)) this.#traffic.write(other)
    let isClosed = false
    world.spawn(db!.close().then(() => (isClosed = true)))
    await world.require('close() ends', 3 * LEAVE_MS, () =>
      isClosed || instance.db !== db ? undefined : `${name} is still closing`,
    )
    if (instance.db !== db) return false
    world.kill(instance)
    if (world.orderlySinceMs > startMs) return true
    const { error } = await db!.closed
    const tookMs = world.now - startMs
    if (error !== undefined || tookMs > ORDERLY_CLOSE_MS)
      throw new Violation('close() hands the vote over', `${name} after ${tookMs} ms: ${error?.message}`)
    return true
  }

  async scaleTo(wanted: number, chance: Stream): Promise<void> {
    const { instances, counters } = this.#world
    if (wanted >= instances.length) return this.startNew(wanted - instances.length, chance)
    await this.#stop(shuffled(instances, chance).slice(wanted), chance)
    if (instances.length === 1) counters.scaledToOne++
  }

  /** From now on calls may fail, and a voter that an operator has chosen may lose its vote by its silence. */
  disturb(): void {
    this.#world.orderlySinceMs = Infinity
    for (const [id, choice] of this.choices) if (choice === 'voter') this.choices.set(id, 'either')
  }

  /** Demotes a voter, or promotes a learner. */
  async #operate(kind: 'demote' | 'promote', chance: Stream): Promise<void> {
    const world = this.#world
    const log = leaderOf(world)?.log
    if (log === undefined) return
    const { voters, learners } = status(log.raft).membership
    const serving = world.instances.filter(serves)
    const ids = kind === 'demote' ? voters : learners
    const member = shuffled(serving, chance).find(
      (one) => ids.includes(one.log!.id) && this.hasHeirBeside([one]),
    )
    if (member === undefined || (kind === 'demote' && voters.length < 3)) return
    const { id } = member.log!
    const before = this.choices.get(id)
    const caller = chance.pick(serving)
    const { db } = caller
    world.log(`OPERATOR ${kind}s ${id} at ${caller.name}`)
    this.choices.set(id, 'either')
    let isOver = false
    const succeeded = (): void => {
      world.counters[kind]++
      if (kind === 'demote') this.choices.set(id, 'learner')
      else if (world.orderlySinceMs < Infinity) this.choices.set(id, 'voter')
    }
    const failed = (error: unknown): void => {
      if (!ConcordError.is(error)) throw error
      world.log(`OPERATOR gets ${error.code}: ${error.message}`)
      if (error.outcome !== 'not-applied') return
      if (before === undefined) this.choices.delete(id)
      else if (before === 'learner') this.choices.set(id, before)
    }
    world.spawn(
      db!.cluster[kind](id)
        .then(succeeded, failed)
        .then(() => (isOver = true)),
    )
    await world.require('a call ends', 60_000, () =>
      isOver || caller.db !== db ? undefined : `${kind} has not`,
    )
  }
}

export function shuffled<T>(items: readonly T[], chance: Stream): T[] {
  const rest = [...items]
  return items.map(() => rest.splice(chance.below(rest.length), 1)[0]!)
}
