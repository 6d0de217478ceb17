/**
 * Whether a node is ready, as one value. `status().ready`, `waitsFor`, the event `ready`, the probes and `db.ready()` all follow
 * from it, and so do the state that a member reports to the others, and the metrics.
 */
import type { ReadinessState } from '../api/types.ts'
import { within } from '../base/deadline.ts'
import { ConcordError } from '../errors.ts'
import type { Clock } from '../ports.ts'
import type { Lag } from './lag.ts'
import type { ManagedMembership } from './managed-membership.ts'
import type { CallDeadline } from './replicated-log.ts'

interface ReadyingNode {
  readonly ports: {
    readonly clock: Clock
    readonly network?: { readonly waitsFor: string | undefined; readonly isBelowFloor?: boolean }
  }
  /** Why all calls are refused; undefined while the node runs. */
  readonly refusal: ConcordError | undefined
  readonly isStopped: boolean
  /** A leader that takes commands is known, or the database answers. */
  readonly hasLeader: boolean
  /** Everything that was committed before the node started is applied. */
  readonly hasCaughtUp: boolean
  readonly lag: Pick<Lag, 'awaited'>
  readonly managed?: Pick<ManagedMembership, 'isConfirmed' | 'isLeaving' | 'waitsFor'> | undefined
}

/** Lets the runtime delay readiness, and tells it when the node is first ready. */
export interface ReadinessOwner {
  /** Returns the text for `waitsFor`, while the replicated state lacks something without which calls are refused. */
  awaitedState(): string | undefined
  /** Called once, when the node is ready for the first time. */
  onFirstReady(): void
}

export class Readiness {
  /** Set before the node starts. */
  owner: ReadinessOwner | undefined
  readonly #node: ReadyingNode
  /** Wakes each pending call of `wait`. */
  readonly #waiting = new Set<() => void>()
  #wasReady = false

  constructor(node: ReadyingNode) {
    this.#node = node
  }

  get state(): ReadinessState {
    const node = this.#node
    if (node.isStopped) return 'stopped'
    if (node.managed?.isLeaving === true) return 'leaving'
    if (!node.hasLeader) return 'no-leader'
    if (!node.hasCaughtUp || node.ports.network?.isBelowFloor === true) return 'catching-up'
    if (node.lag.awaited !== undefined) return 'lagging'
    if (this.owner?.awaitedState() !== undefined) return 'awaiting-state'
    return node.managed?.isConfirmed === false ? 'awaiting-vote' : 'ready'
  }

  get wasReady(): boolean {
    return this.#wasReady
  }

  /** The fields of a status. */
  get status(): {
    readonly readiness: ReadinessState
    readonly ready: boolean
    readonly waitsFor: string | null
  } {
    const { state } = this
    const waitsFor = this.#node.ports.network?.waitsFor ?? this.#awaitedIn(state) ?? null
    return { readiness: state, ready: state === 'ready', waitsFor }
  }

  #awaitedIn(state: ReadinessState): string | undefined {
    if (state === 'catching-up') return 'the writes that were committed before it started'
    if (state === 'lagging') return this.#node.lag.awaited
    if (state === 'awaiting-state') return this.owner?.awaitedState()
    return state === 'awaiting-vote' ? this.#node.managed?.waitsFor : undefined
  }

  /** Called after every turn, and whenever else the state may have changed. */
  update(): void {
    if (this.#wasReady && this.#waiting.size === 0) return
    const { state } = this
    if (state === 'ready' && !this.#wasReady) {
      this.#wasReady = true
      this.owner?.onFirstReady()
    }
    if (endsWait(state)) for (const resolve of this.#waiting) resolve()
  }

  /** @throws `NOT_READY` - not by the deadline, or the node is leaving. `STOPPED`, `AbortError`. */
  async wait(deadline: CallDeadline): Promise<void> {
    this.update()
    while (!endsWait(this.state)) {
      const { promise, resolve } = Promise.withResolvers<void>()
      this.#waiting.add(resolve)
      try {
        await within(this.#node.ports.clock, deadline, promise, () => this.notReady())
      } finally {
        this.#waiting.delete(resolve)
      }
    }
    if (this.state !== 'ready') throw this.#node.refusal ?? this.notReady()
  }

  /** The error for a caller whose time is up. */
  notReady(cause?: Error): ConcordError {
    const { readiness, waitsFor } = this.status
    const texts: Partial<Record<ReadinessState, string>> = {
      'awaiting-vote': `this node cannot take a vote yet: it waits for ${waitsFor}`,
      lagging: `this node lags: it waits for ${waitsFor}`,
      ready: 'this node has not yet applied the writes that were committed before the call',
      leaving: 'this node is leaving its cluster',
    }
    const text = texts[readiness] ?? `this node serves no calls yet: it waits for ${waitsFor ?? 'a leader'}`
    return new ConcordError('NOT_READY', text, { cause, details: { readiness } })
  }
}

const endsWait = (state: ReadinessState): boolean =>
  state === 'ready' || state === 'leaving' || state === 'stopped'
