/**
 * The calls that arrive at ready instances all the time, and the checks of their results. Increments and reads of one
 * counter show the order of calls; a write to a key of its own shows how often it was applied.
 */
import { ConcordError } from '../../../../core/errors.ts'
import type { NodeHandle } from '../../../../runtime/lifecycle/restart/restarting-handle.ts'
import { mix } from '../../raft/hash.ts'
import { Violation } from '../../raft/invariants.ts'
import { type Instance, type World, serves } from './world.ts'

const COUNTER = 'counter'
const OWN = 'own/'

/** Enough for a few elections with split votes, and for a call that has waited in vain for the old leader. */
const WRITABLE_MS = 15_000

/** The writes to one cluster. */
class Ledger {
  /** The highest value of the counter that a finished call has seen. */
  floor = 0
  /** Increments that have begun, and were not refused. */
  ceiling = 0
  readonly results = new Set<number>()
  readonly own = new Map<string, 'applied' | 'not-applied' | 'unknown'>()
}

type Saved = Pick<Ledger, 'floor' | 'own'>

export class Traffic {
  /** Of all results, and their times. */
  hash = 0
  readonly #world: World
  #ledger = new Ledger()
  /** By instance: when the last write began that it has acknowledged. */
  readonly #wroteAtMs = new WeakMap<Instance, number>()

  constructor(world: World) {
    this.#world = world
  }

  /** Never resolves. */
  async run(): Promise<never> {
    const world = this.#world
    const chance = world.simulation.stream('traffic')
    for (;;) {
      await world.sleep(chance.exponential(1000 / world.profile.callsPerSecond))
      const kind = chance.pick(['increment', 'increment', 'own', 'leader', 'strong'] as const)
      this.#send(
        chance.pick(world.instances.filter(({ isReady, isRetiring }) => isReady && !isRetiring)),
        kind,
      )
    }
  }

  /** Makes a call that is certain to be in progress during whatever comes next. */
  write(instance: Instance): void {
    this.#send(instance, 'increment')
  }

  /** What a backup that begins now must contain. */
  acknowledged(): Saved {
    return { floor: this.#ledger.floor, own: new Map(this.#ledger.own) }
  }

  /** All instances are lost, and the data with them, except what a backup has saved. Returns the function that brings their data back. */
  forget(saved: Saved | undefined): () => void {
    const lost = this.#ledger
    const ledger = (this.#ledger = new Ledger())
    if (saved !== undefined) {
      Object.assign(ledger, { floor: saved.floor, ceiling: lost.ceiling })
      for (const key of lost.own.keys()) ledger.own.set(key, saved.own.get(key) ?? 'unknown')
    }
    return () => void (this.#ledger = lost)
  }

  /** Each of these instances acknowledges a write that begins from now on, unless it stops serving. */
  async requireWritable(instances: readonly Instance[], withinMs = WRITABLE_MS): Promise<void> {
    const world = this.#world
    const sinceMs = world.now
    let sentAtMs = -Infinity
    await world.require('writable while a majority is left', withinMs, () => {
      const waiting = instances.filter((one) => serves(one) && (this.#wroteAtMs.get(one) ?? -1) < sinceMs)
      if (world.now - sentAtMs >= 1000) {
        sentAtMs = world.now
        for (const instance of waiting) this.write(instance)
      }
      return waiting[0] && `${waiting[0].name} has acknowledged no write`
    })
  }

  /** Reads all data through one instance. */
  async checkData(db: NodeHandle): Promise<void> {
    const ledger = this.#ledger
    const before = new Map(ledger.own)
    await this.#read(db, ledger, 'strong')
    const found = new Map<string, unknown>()
    for await (const { key, value } of db.entries({ prefix: OWN, consistency: 'strong' }))
      found.set(key, value)
    for (const [key, outcome] of before) {
      const times = found.get(key) ?? 0
      if (outcome === 'applied' && times === 0) throw new Violation('no write is lost', key)
      if (times !== 0 && (times !== 1 || outcome === 'not-applied'))
        throw new Violation('a write is applied once', `${key} (${outcome}) is ${JSON.stringify(times)}`)
    }
  }

  #send(instance: Instance | undefined, kind: 'increment' | 'own' | 'leader' | 'strong'): void {
    const db = instance?.db
    if (instance === undefined || db === undefined || instance.computer.isPaused) return
    const world = this.#world
    const { counters } = world
    const ledger = this.#ledger
    const startMs = world.now
    const isWrite = kind === 'increment' || kind === 'own'
    const call = !isWrite
      ? this.#read(db, ledger, kind)
      : kind === 'own'
        ? this.#writeOwn(db, ledger)
        : this.#increment(db, ledger)
    const succeeded = (): void => {
      counters[isWrite ? 'writes' : 'reads']++
      if (world.orderlySinceMs <= startMs) counters.orderlyCalls++
      if (isWrite) this.#wroteAtMs.set(instance, Math.max(startMs, this.#wroteAtMs.get(instance) ?? 0))
      this.hash = mix(this.hash, Math.floor(world.now * 1000))
    }
    const failed = (error: unknown): void => {
      if (!ConcordError.is(error)) throw error
      const what = `${kind} at ${instance.name} since ${startMs.toFixed(1)}: ${error.code} (${error.outcome}): ${error.message}`
      world.log(what)
      if (world.orderlySinceMs <= startMs) throw new Violation('no call fails without a fault', what)
      counters[error.outcome === 'unknown' ? 'unknown' : 'refused']++
    }
    world.spawn(call.then(succeeded, failed))
  }

  async #increment(db: NodeHandle, ledger: Ledger): Promise<void> {
    const { floor } = ledger
    ledger.ceiling++
    const result = await db.increment(COUNTER).catch((error: unknown) => {
      if (isRefusal(error)) ledger.ceiling--
      throw error
    })
    const count = result.value
    if (ledger.results.has(count))
      throw new Violation('no write is lost', `two increments have returned ${count}`)
    ledger.results.add(count)
    observe(ledger, count, floor + 1)
  }

  async #read(db: NodeHandle, ledger: Ledger, consistency: 'leader' | 'strong'): Promise<void> {
    const { floor } = ledger
    observe(ledger, (await db.get<number>(COUNTER, { consistency })) ?? 0, floor)
  }

  async #writeOwn(db: NodeHandle, { own }: Ledger): Promise<void> {
    const key = `${OWN}${own.size}`
    own.set(key, 'unknown')
    await db.increment(key).catch((error: unknown) => {
      if (isRefusal(error)) own.set(key, 'not-applied')
      throw error
    })
    own.set(key, 'applied')
  }
}

const isRefusal = (error: unknown): boolean => ConcordError.is(error) && error.outcome === 'not-applied'

/** @param least follows from the calls that had finished when this one began. */
function observe(ledger: Ledger, count: number, least: number): void {
  if (count < least)
    throw new Violation('no write is lost', `the counter is ${count}, expected at least ${least}`)
  if (count > ledger.ceiling)
    throw new Violation(
      'a write is applied once',
      `the counter is ${count} after ${ledger.ceiling} increments`,
    )
  ledger.floor = Math.max(ledger.floor, count)
}
