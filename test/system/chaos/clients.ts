/**
 * The clients: each has one operation in flight, on a random node, and never repeats it. Only increments are
 * retried, with their request id. One client only reads.
 */
import { connectToDirectory } from '../../../runtime/connect.ts'
import type { Remote } from '../../../runtime/client/remote-store.ts'
import { ConcordError } from '../../../runtime/index.ts'
import type { Stream } from '../../../runtime/testing/prng.ts'
import { PATIENCE, ask } from './ask.ts'
import type { Answer, Call, Level, Operation } from './history.ts'
import type { Recorder } from './recorder.ts'

export const KEYS = Array.from({ length: 16 }, (_, at) => `k${at}`)
export const COUNTERS = Array.from({ length: 4 }, (_, at) => `count${at}`)

/** How long a node that has failed is not used; longer if it is unreachable. */
const AVOID_MS = 500
const AVOID_GONE_MS = 1000
const TRIES = 4

export interface Target {
  readonly name: string
  /** The directory in which clients find its socket. */
  readonly dir: string
}

export interface ClientOptions {
  readonly name: string
  readonly targets: () => readonly Target[]
  readonly random: Stream
  readonly recorder: Recorder
  readonly isReader: boolean
  /** Reads the state of any node, to show that the checker detects stale reads. */
  readonly isWeak?: boolean | undefined
  /** Performs a call in place of the target's socket. Such a client does not retry increments either. */
  readonly send?: ((call: Call) => Promise<Answer>) | undefined
  /** The average delay between two operations. Default 8. */
  readonly thinkMs?: number | undefined
}

export class Client {
  readonly #options: ClientOptions
  readonly #remotes = new Map<string, Remote>()
  readonly #avoidedUntil = new Map<string, number>()
  /** The last revision of each key that it has seen, for conditions that may hold. */
  readonly #revisions = new Map<string, number>()
  #written = 0
  #stopped = false

  constructor(options: ClientOptions) {
    this.#options = options
  }

  /** Runs until it is stopped, and its last operation has ended. */
  async run(): Promise<void> {
    const { random, thinkMs = 8 } = this.#options
    while (!this.#stopped) {
      if (this.#good().length === 0) {
        await new Promise((resolve) => setTimeout(resolve, 50))
        continue
      }
      const call = this.#draw()
      this.#learn(await this.#perform(call))
      await new Promise((resolve) => setTimeout(resolve, random.exponential(thinkMs)))
    }
  }

  stop(): void {
    this.#stopped = true
  }

  async close(): Promise<void> {
    await Promise.all([...this.#remotes.values()].map((remote) => remote.close()))
    this.#remotes.clear()
  }

  // ------------------------------------------------------------------------------------------ drawing

  #draw(): Call {
    const { random, isReader, isWeak } = this.#options
    const dice = random.float() * (isReader ? 0.45 : 1)
    const level: Level = isWeak ? 'eventual' : random.chance(0.5) ? 'leader' : 'strong'
    const key = random.pick(KEYS)
    if (dice < 0.3) return { kind: 'get', key: random.chance(0.2) ? random.pick(COUNTERS) : key, level }
    if (dice < 0.38) return { kind: 'getMany', keys: this.#someKeys(), level }
    if (dice < 0.45) return { kind: 'moment', keys: this.#someKeys() }
    if (dice < 0.65) return { kind: 'put', key, value: this.#tag() }
    if (dice < 0.83) {
      const revision = random.chance(0.05) ? 0 : (this.#revisions.get(key) ?? 0)
      return { kind: 'putIf', key, value: this.#tag(), revision }
    }
    if (dice < 0.89) return { kind: 'delete', key, requestId: this.#tag() }
    if (dice < 0.94) {
      return { kind: 'putMany', items: this.#someKeys().map((each) => ({ key: each, value: this.#tag() })) }
    }
    return { kind: 'increment', key: random.pick(COUNTERS), requestId: this.#tag() }
  }

  #someKeys(): string[] {
    const { random } = this.#options
    const count = 2 + random.below(4)
    return [...new Set(Array.from({ length: count }, () => random.pick(KEYS)))]
  }

  #tag(): string {
    return `${this.#options.name}.${++this.#written}`
  }

  // --------------------------------------------------------------------------------------- performing

  async #perform(call: Call): Promise<Operation> {
    const { recorder, name, send } = this.#options
    if (send !== undefined) return recorder.record(name, this.#pick().name, call, () => send(call))
    if (call.kind !== 'increment') {
      const target = this.#pick()
      return recorder.record(name, target.name, call, () => this.#asked(target, call))
    }
    let target = this.#pick()
    let hasOpenAttempt = false
    const answer = async (): Promise<Answer> => {
      for (let tries = 1; ; tries++) {
        try {
          return await this.#asked(target, call)
        } catch (error) {
          const isWorthIt = ConcordError.is(error) && error.retryable && tries < TRIES
          if (!isWorthIt) throw afterTries(error, tries)
          hasOpenAttempt ||= error.outcome === 'unknown'
          target = this.#pick()
        }
      }
    }
    const operation = await recorder.record(name, target.name, call, answer)
    return Object.assign(operation, { hasOpenAttempt })
  }

  /** Nodes that have just failed are not used if there is another one. */
  #pick(): Target {
    const good = this.#good()
    return this.#options.random.pick(good.length > 0 ? good : this.#options.targets())
  }

  #good(): readonly Target[] {
    const now = this.#options.recorder.nowMs()
    return this.#options.targets().filter(({ name }) => (this.#avoidedUntil.get(name) ?? 0) < now)
  }

  async #asked(target: Target, call: Call): Promise<Answer> {
    try {
      return await ask(await this.#remote(target), call)
    } catch (error) {
      const isGone = ConcordError.is(error) && error.code === 'CANNOT_CONNECT'
      const avoidMs = isGone ? AVOID_GONE_MS : AVOID_MS
      this.#avoidedUntil.set(target.name, this.#options.recorder.nowMs() + avoidMs)
      throw error
    }
  }

  async #remote({ dir }: Target): Promise<Remote> {
    const known = this.#remotes.get(dir)
    if (known !== undefined) return known
    const remote = await connectToDirectory(dir, PATIENCE)
    this.#remotes.set(dir, remote)
    return remote
  }

  #learn({ call, answer }: Operation): void {
    if (answer?.kind === 'get' && call.kind === 'get') {
      this.#revisions.set(call.key, answer.seen?.revision ?? 0)
    } else if (answer?.kind === 'put' && call.kind === 'put') {
      this.#revisions.set(call.key, answer.revision)
    } else if (answer?.kind === 'putIf' && call.kind === 'putIf') {
      this.#revisions.set(call.key, answer.ok ? answer.revision : (answer.seen?.revision ?? 0))
    }
  }
}

/**
 * An operation with several attempts is refused only if all of them were, which the last error alone does not
 * show.
 */
function afterTries(error: unknown, tries: number): unknown {
  if (tries === 1 || !ConcordError.is(error) || error.outcome === 'unknown') return error
  return new ConcordError(error.code, error.message, { outcome: 'unknown', cause: error })
}
