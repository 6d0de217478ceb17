/**
 * What one application does with the plugin `coordination`, in the simulator of whole nodes and in chaos: it contends for
 * a mutex, a semaphore and an election, takes from limits, and keeps a mirror. Its holders behave badly on purpose: they
 * write through their guards after a loss and after the release. checker.ts judges what it reports.
 */
import type { HeldLock } from '../../../plugins/coordination/index.ts'
import type { ConcordError, Store } from '../../../runtime/index.ts'
import type { Stream } from '../../../runtime/testing/prng.ts'
import { FENCED, type FencedValue, LIMITS, type Observation, PERMITS } from './observations.ts'

export type CoordinationCount =
  | 'locksGranted'
  | 'locksLost'
  | 'guardedWrites'
  | 'guardsFailed'
  | 'guardsFailedAfterLoss'
  | 'limitsAdmitted'
  | 'limitsRefused'
  | 'mirrorsCompared'

export interface Environment {
  /** Unique among the applications of a run. */
  readonly name: string
  readonly random: Stream
  /** The TTL of the locks, in seconds, which also sets the pace. Some pauses must be longer. */
  readonly ttl: number
  /** One clock for all applications, which also counts their pauses. */
  readonly nowMs: () => number
  /** Resolves after the timers of the process that are due earlier. */
  readonly sleep: (ms: number) => Promise<void>
  readonly observe: (observation: Observation) => void
  readonly count: (what: CoordinationCount) => void
  /** Gets the errors that coordination itself does not explain. */
  readonly onError: (error: unknown) => void
}

const SLOTS = 3

export class CoordinationWorkload {
  readonly #db: Store
  readonly #env: Environment
  readonly #loops: Promise<void>[]
  #mirror: Awaited<ReturnType<Store['mirror']>> | undefined
  readonly #stopped = Promise.withResolvers<void>()
  #isStopped = false
  #semaphoreCalls = 0

  constructor(db: Store, env: Environment) {
    this.#db = db
    this.#env = env
    this.#loops = [
      () => this.#contend('mutex'),
      () => this.#contend('semaphore'),
      () => this.#campaign(),
      () => this.#holdAlone(),
      () => this.#take(),
      () => this.#checkMirror(),
    ].map((step) => this.#repeat(step))
  }

  /** Resolves when every waiter has had its turn: none is aborted, so a forgotten one keeps this pending. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#stopped.resolve()
    await Promise.all(this.#loops)
  }

  /** Rejects unless the mirror reaches the last write of a fenced key. To be called when no application writes. */
  async closeMirror(): Promise<void> {
    await this.#checkMirror()
    let last = 0
    for await (const { revision } of this.#db.entries({ prefix: FENCED })) last = Math.max(last, revision)
    await this.#mirror!.reached(last, { timeoutMs: 60_000 })
    await this.#checkMirror()
    await this.#mirror!.close()
  }

  async #repeat(step: () => Promise<void>): Promise<void> {
    while (!this.#isStopped) {
      await step().catch((error: unknown) => this.#failed(error))
      await this.#env.sleep(this.#ttlsToMs(0.02, 0.4))
    }
  }

  async #contend(name: string): Promise<void> {
    const { random, ttl } = this.#env
    const waitMs = random.pick([undefined, undefined, undefined, 0, Math.round(this.#ttlsToMs(0.01, 1))])
    const forMs = random.chance(0.15) ? this.#ttlsToMs(1, 2) : this.#ttlsToMs(0.01, 0.3)
    // The callers of the semaphore disagree on its permits.
    const permits = name === 'semaphore' && ++this.#semaphoreCalls % 4 === 0 ? 1 : PERMITS[name]
    const released = await this.#db.lock(name, { ttl, waitMs, permits }, async (lock) => {
      await this.#hold(lock, forMs)
      return lock
    })
    if (random.chance(0.3)) await this.#write(released)
  }

  async #campaign(): Promise<void> {
    const { name, ttl, sleep } = this.#env
    const candidacy = await this.#db.elect('election', {
      ttl,
      value: name,
      onLeader: (leadership) => this.#hold(leadership, Infinity),
      onError: (error) => this.#failed(error),
    })
    await Promise.race([sleep(this.#ttlsToMs(0.5, 4)), this.#stopped.promise])
    await candidacy.close()
  }

  /** Every pause of the process finds a holder, and one without a successor. */
  #holdAlone(): Promise<void> {
    const { name, ttl } = this.#env
    return this.#db.lock(`only ${name}`, { ttl }, (lock) => this.#hold(lock, Infinity))
  }

  /** Writes do not delay the look at the signal: they hang just when the lock is in danger. */
  async #hold(lock: HeldLock, forMs: number): Promise<void> {
    const { nowMs, sleep, observe, count } = this.#env
    const { name, token, guard, signal } = lock
    const fromMs = nowMs()
    count('locksGranted')
    for (let untilMs = fromMs; !signal.aborted;) {
      observe({ kind: 'held', lock: name, ticket: guard.key, token, fromMs, untilMs })
      if (this.#isStopped || untilMs - fromMs >= forMs) return
      void this.#write(lock)
      const pauseMs = Math.min(forMs, this.#ttlsToMs(0.1, 0.6))
      const dueMs = nowMs() + pauseMs
      await sleep(pauseMs)
      // After a pause of the process, the timer of the signal may still be waiting behind this one.
      untilMs = Math.min(dueMs, nowMs())
    }
    const lateWrite = this.#write(lock)
    // A leader's signal also aborts when it resigns.
    if (name === 'election') return
    count('locksLost')
    void lateWrite.then((hasFailed) => hasFailed && count('guardsFailedAfterLoss'))
  }

  /** Resolves with whether the guard has failed. */
  async #write({ guard }: HeldLock): Promise<boolean> {
    const { random, count } = this.#env
    const db = this.#db.with({ guard })
    const value: FencedValue = { ticket: guard.key, token: guard.createRevision }
    const slot = random.below(SLOTS)
    const [key, other] = [`${FENCED}${slot}`, `${FENCED}${(slot + 1) % SLOTS}`]
    const write = random.pick<() => Promise<unknown>>([
      () => db.put(key, value),
      () => db.putMany([key, other].map((each) => ({ key: each, value }))),
      () =>
        db.txn({
          success: [
            { op: 'put', key, value },
            { op: 'delete', key: other },
          ],
        }),
    ])
    try {
      await write()
      count('guardedWrites')
      return false
    } catch (error) {
      const hasFailed = (error as ConcordError).code === 'GUARD_FAILED'
      if (hasFailed) count('guardsFailed')
      else this.#failed(error)
      return hasFailed
    }
  }

  /** A burst on one limit. */
  async #take(): Promise<void> {
    const { random, nowMs, observe, count } = this.#env
    const limit = random.below(LIMITS.length)
    const take = async (): Promise<void> => {
      const startMs = nowMs()
      const { ok, used, resetMs } = await this.#db.limit(`limit ${limit}`, LIMITS[limit]!)
      count(ok ? 'limitsAdmitted' : 'limitsRefused')
      if (ok) observe({ kind: 'admitted', limit, startMs, endMs: nowMs(), used, resetMs })
    }
    await Promise.all(Array.from({ length: 1 + random.below(3) }, take))
  }

  /** Reports the mirror now, and from its first call on at each change. */
  async #checkMirror(): Promise<void> {
    const isNew = this.#mirror === undefined
    const mirror = (this.#mirror ??= await this.#db.mirror({ prefix: FENCED }))
    const report = (): void => {
      this.#env.count('mirrorsCompared')
      this.#env.observe({ kind: 'mirrored', revision: mirror.revision, entries: Object.fromEntries(mirror) })
    }
    if (isNew) mirror.on('change', report)
    if (mirror.error !== undefined) throw new Error('the mirror has ended', { cause: mirror.error })
    report()
  }

  #failed(error: unknown): void {
    const { code } = error as ConcordError
    if (code !== 'LOCK_HELD' && code !== 'LOCK_LOST') this.#env.onError(error)
  }

  /** A random time between these multiples of the TTL. */
  #ttlsToMs(low: number, high: number): number {
    return this.#env.random.between(low, high) * this.#env.ttl * 1000
  }
}
