/**
 * Runs the program of a seed on one kind of store. The program is a shuffled list of all calls, cut into steps. The calls of
 * a step are concurrent, and in some steps the node restarts, changes or is out of reach meanwhile, while further
 * writes are made without waiting. Each step ends with a write of `FENCE`.
 * A watch of all keys, the witness, then shows which changes the step has made: it gives the model their revisions, and
 * resolves unknown outcomes.
 */
import { relative } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Watch } from '../../../plugins/event-stream/index.ts'
import type { Store } from '../../../runtime/index.ts'
import { type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'
import { mutating } from '../contract/mutating.ts'
import { type Call, type Calls, Draw, type Hold } from './draw.ts'
import { isRejected, rejectedWith, show } from './expected.ts'
import { HOLDS, readBatches } from './holds.ts'
import { type Disturbance, type Kind, type Running, LOST } from './kinds.ts'
import { type Made, reporting, textOf } from './methods.ts'
import { FENCE, Model, PREFIX } from './model.ts'
import { type Finished, explain } from './order.ts'
import { PLUGIN_CALLS } from './plugin-calls.ts'
import { REFUSED_CALLS } from './refused-calls.ts'
import { STORE_CALLS, writing } from './store-calls.ts'
import { UnawaitedWrites } from './unawaited-writes.ts'

const CALLS: Calls = { ...STORE_CALLS, ...PLUGIN_CALLS, ...REFUSED_CALLS }
/** How often a program has a call. Without further puts, most keys would be absent. */
const COPIES: Readonly<Record<string, number>> = {
  put: 12,
  putMany: 6,
  limit: 8,
  'a retry': 8,
  watch: 3,
  compactHistory: 1,
  snapshot: 1,
  local: 1,
  'a burst of writes, in the order of their calls': 1,
  'many listings at once': 1,
  status: 1,
  'refused calls': 1,
}
const copiesOf = (name: string): number => COPIES[name] ?? (name in HOLDS ? 1 : 3)
const DISTURBANCES = 4
/** The search for an order takes up to the factorial of this number. */
const MAX_CONCURRENT = 5
const MAX_HELD_STEPS = 30

interface Named extends Call {
  readonly name: string
}

interface OpenHold extends Hold {
  readonly name: string
  readonly untilStep: number
  /** The number of disturbances before it was opened. */
  readonly disturbances: number
}

function shuffled<T>(items: readonly T[], below: RandomInteger): T[] {
  const left = [...items]
  return items.map(() => left.splice(below(left.length), 1)[0]!)
}

/** Whether a call may reject with this error during the disturbance. */
function mayCause(
  { interrupts }: Disturbance,
  { code, outcome }: { readonly code?: unknown; readonly outcome?: unknown },
  hasRequestId: boolean,
): boolean {
  // A client that has sent a write again reports every later error with an unknown outcome.
  const mayBeResent = interrupts.includes('CONNECTION_LOST') && hasRequestId
  return interrupts.includes(code as string) || (mayBeResent && outcome === 'unknown')
}

class Run {
  /** The methods that the program has called. */
  readonly used = new Set<string>()
  readonly #kind: Kind
  readonly #running: Running
  readonly #seed: number
  readonly #below: RandomInteger
  readonly #repeatable: Call[] = []
  #model = new Model()
  #holds: OpenHold[] = []
  #witness: Watch | undefined
  #step = 0
  #draws = 0
  #disturbances = 0
  /** What has happened in this step, for the report of a failure. */
  #events: (Made | string)[] = []

  constructor(kind: Kind, running: Running, seed: number) {
    this.#kind = kind
    this.#running = running
    this.#model.actor = running.actor
    this.#seed = seed
    this.#below = seededIntegers(seed)
  }

  get #db(): Store {
    return reporting(mutating(this.#running.db), (made) => {
      this.used.add(made.method)
      this.#events.push(made)
    })
  }

  async run(): Promise<void> {
    const names = [...Object.keys(CALLS), ...Object.keys(HOLDS)]
    const left = shuffled(
      names.flatMap((name) => Array<string>(copiesOf(name)).fill(name)),
      this.#below,
    )
    const total = left.length
    await this.#runStep([])
    while (left.length > 0) {
      const isDisturbed = (total - left.length) / total > (this.#disturbances + 1) / (DISTURBANCES + 1)
      const count = isDisturbed ? MAX_CONCURRENT : 1 + this.#below(MAX_CONCURRENT)
      await this.#runNext(left.splice(0, count), isDisturbed)
    }
    await this.#endHolds(Infinity)
    await this.#witness?.return?.()
  }

  #draw(isDisturbed: boolean): Draw {
    const neededAfter = Math.min(...this.#holds.map(({ after = Infinity }) => after))
    const situation = {
      kind: this.#kind,
      model: this.#model,
      repeatable: this.#repeatable,
      neededAfter,
      isDisturbed,
    }
    const number = ++this.#draws
    return new Draw(seededIntegers(this.#seed * 10_000 + number), situation, `n${number}`)
  }

  /** The atomic calls as one step, then each other call as a step, then the holds. */
  async #runNext(names: readonly string[], isDisturbed: boolean): Promise<void> {
    const calls = names
      .filter((name) => name in CALLS)
      .map((name): Named => ({ ...CALLS[name]!(this.#draw(isDisturbed)), name }))
    const { disturbances } = this.#running
    const disturbance = isDisturbed ? disturbances[this.#disturbances % disturbances.length] : undefined
    if (disturbance?.replacesStore === true) await this.#endHolds(Infinity)
    const atomic = calls.filter(({ isAlone }) => isAlone !== true)
    if (atomic.length > 0 || isDisturbed) await this.#runStep(atomic, disturbance)
    for (const call of calls) if (call.isAlone === true) await this.#runStep([call])
    await this.#endHolds(this.#step)
    for (const name of names.filter((one) => one in HOLDS)) {
      const hold = await this.#reported(`opening ${name}`, () => HOLDS[name]!(this.#draw(false), this.#db))
      const untilStep = this.#step + 1 + this.#below(MAX_HELD_STEPS)
      this.#holds.push({ ...hold, name, untilStep, disturbances: this.#disturbances })
    }
  }

  async #endHolds(step: number): Promise<void> {
    const due = this.#holds.filter(({ untilStep }) => untilStep <= step)
    this.#holds = this.#holds.filter((hold) => !due.includes(hold))
    for (const { name, end, disturbances } of due)
      await this.#reported(`ending ${name}`, () => end(this.#model, disturbances < this.#disturbances))
  }

  async #runStep(calls: readonly Named[], disturbance?: Disturbance): Promise<void> {
    const step = ++this.#step
    await this.#reported(disturbance?.name ?? 'no restart', async () => {
      const db = this.#db
      const started = calls.map((call) => this.#attempt(call, db))
      const unawaited = disturbance && (await this.#disturb(disturbance))
      const finished: Finished[] = []
      for (const [at, found] of (await Promise.all(started)).entries())
        finished.push(...(await this.#finish(calls[at]!, found, disturbance)))
      await unawaited?.check(this.#running.db, (error, hasRequestId) =>
        mayCause(disturbance!, error, hasRequestId),
      )

      const requestId = `step ${step}`
      const put = writing(
        { requestId },
        (store) => store.put(FENCE, step, { requestId }),
        (model) => model.commit([{ op: 'put', key: FENCE, value: step }])[0],
      )
      const fence = { ...put, name: 'the fence' }
      this.#witness ??= this.#db.watch({ prefix: PREFIX, previous: true, after: this.#model.revision })
      const [last] = await this.#finish(fence, await this.#attempt(fence, this.#db), disturbance)
      if (isRejected(last!.found)) throw new Error('the fence was not written')
      const batches = await readBatches(this.#witness, ({ changes }) => changes[0]!.key === FENCE)
      this.#model = explain(this.#model, finished, last!, batches)
    })
    this.#repeatable.push(...calls.filter(({ requestId }) => requestId !== undefined))
  }

  async #disturb(disturbance: Disturbance): Promise<UnawaitedWrites> {
    this.#disturbances++
    // A generator of their own, because the number of these writes depends on timing.
    const { name, below } = this.#draw(true)
    const unawaited = new UnawaitedWrites(this.#running.db, name, below)
    // The calls are then in different stages.
    for (let turns = this.#below(4); turns > 0; turns--) await setImmediate()
    await disturbance.run(this.#below)
    if (disturbance.replacesStore) this.#witness = undefined
    return unawaited
  }

  #attempt({ name, run }: Named, db: Store): Promise<unknown> {
    return run(db).catch((error: unknown) => {
      this.#events.push(`${name} rejected: ${String(error)}`)
      return rejectedWith(error)
    })
  }

  /** Repeats an interrupted call that has a request id. Returns nothing for one that certainly had no effect. */
  async #finish(call: Named, first: unknown, disturbance: Disturbance | undefined): Promise<Finished[]> {
    const { name, expect, isStream, requestId } = call
    const isInterrupted = (result: unknown): boolean =>
      isRejected(result) &&
      disturbance !== undefined &&
      (mayCause(disturbance, result.rejected, requestId !== undefined) ||
        (isStream === true && LOST.includes(result.rejected.code as string)))
    let found = first
    if (isInterrupted(found) && requestId !== undefined)
      await until(
        `${name} is answered`,
        async () => !isInterrupted((found = await this.#attempt(call, this.#db))),
      )
    const isUnknown = isInterrupted(found)
    if (isUnknown && isRejected(found) && found.rejected.outcome === 'not-applied') return []
    return [{ name, expect, found, isUnknown }]
  }

  /** Adds to a failure of `work`, also to one that never ends, what is needed to repeat it. */
  async #reported<R>(what: string, work: () => Promise<R>): Promise<R> {
    this.#events = []
    try {
      return (await until('the step ends', async () => ({ result: await work() }), 90_000)).result
    } catch (cause) {
      const events = this.#events.map((event) => `  ${typeof event === 'string' ? event : textOf(event)}`)
      const file = relative(process.cwd(), process.argv[1]!)
      const lines = [
        `${this.#kind.name}, seed ${this.#seed}, step ${this.#step} (${what}): ${cause instanceof Error ? cause.message : show(cause)}`,
        ...events.slice(0, 60),
        `Replay: SEED=${this.#seed} npm test -- --test-name-pattern='^${this.#kind.name} behaves' ${file}`,
      ]
      throw new Error(lines.join('\n'), { cause })
    }
  }
}

/** Resolves with the methods that the program has called. Rejects with the first difference from the model. */
export async function runProgram(t: TestContext, kind: Kind, seed: number): Promise<ReadonlySet<string>> {
  const run = new Run(kind, await kind.start(t), seed)
  await run.run()
  return run.used
}

/** Declares a test for each kind and seed. */
export function modelTests(kinds: readonly Kind[], seeds: readonly number[]): void {
  for (const kind of kinds) {
    for (const seed of seeds)
      test(`${kind.name} behaves like the model, seed ${seed}`, async (t) =>
        void (await runProgram(t, kind, seed)))
  }
}
