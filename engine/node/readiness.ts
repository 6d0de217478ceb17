/**
 * Decides whether a node is ready to serve calls, and if not, what it waits for.
 *
 * Many places report readiness: `status().ready` and `waitsFor`, the event `ready`, the health probes, `db.ready()`,
 * the metrics, and the state that a member reports to the other members. They must not contradict each other, so they
 * all derive from one value, `Readiness.state`.
 *
 * That value is not stored. A getter computes it from the node's present condition, and returns the first obstacle that
 * applies. For example, a restarted member is `no-leader` until it knows a leader, then `catching-up` until it has
 * applied the writes that were committed before its start, and then `ready`. It becomes `lagging` if it later falls
 * behind for too long.
 *
 * Each node has one `Readiness`. The node calls `update`, which wakes the callers that wait for readiness.
 */
import type { ReadinessState } from '../../core/api/status.ts'
import { within } from '../helpers/deadline.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock } from '../ports.ts'
import type { Lag } from './lag.ts'
import type { AutopilotMembership } from './autopilot-membership.ts'
import type { CallDeadline } from './replicated-log.ts'

/** The facts about a node from which its readiness is computed. */
interface ReadyingNode {
  readonly ports: {
    readonly clock: Clock
    /**
     * `waitsFor` names what the node awaits from other nodes, such as a cluster to join. `isBelowFloor` is true while
     * the node's next revisions may already have been used by another cluster of the same name.
     */
    readonly network?: { readonly waitsFor: string | undefined; readonly isBelowFloor?: boolean }
  }
  /** Why all calls are refused; undefined while the node runs. */
  readonly refusal: ConcordError | undefined
  readonly isStopped: boolean
  /** `machine.isFreed` is set while the node loads a snapshot for which it has freed its data. */
  readonly machine: { readonly isFreed: boolean }
  /** A leader that takes commands is known, or the database answers. */
  readonly hasLeader: boolean
  /** Everything that was committed before the node started is applied. */
  readonly hasCaughtUp: boolean
  /** `lag.awaited` is set while the node has fallen behind the log, and says what the node waits for. */
  readonly lag: Pick<Lag, 'awaited'>
  /** Whether this follower refuses writes that the other members accept, because its snapshots are too slow. */
  readonly awaitsSnapshot?: boolean
  /**
   * Present if a plugin, such as `autopilot`, adds and removes the members. The node is then not ready until a leader
   * has confirmed that the node votes or could be given a vote. See `AutopilotMembership.isConfirmed` for an exception.
   */
  readonly autopilot?: Pick<AutopilotMembership, 'isConfirmed' | 'isLeaving' | 'waitsFor'> | undefined
}

/** Implemented by the code that opens the node. That code can delay readiness, and learns when it is first reached. */
export interface ReadinessOwner {
  /**
   * Returns a text for `waitsFor` if the replicated state still lacks something that the node needs to be ready, such
   * as the first token. Returns undefined if nothing is missing.
   */
  awaitedState(): string | undefined
  /** Called when the node has caught up with a leader, and again at each `update` until it is first ready. */
  onCaughtUp(): void
  /** Called once, when the node is ready for the first time. */
  onFirstReady(): void
}

const CAUGHT_UP: ReadonlySet<ReadinessState> = new Set([
  'lagging',
  'awaiting-state',
  'awaiting-vote',
  'ready',
])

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
    if (node.autopilot?.isLeaving === true) return 'leaving'
    if (!node.hasLeader) return 'no-leader'
    if (node.machine.isFreed) return 'catching-up'
    if (!node.hasCaughtUp || node.ports.network?.isBelowFloor === true) return 'catching-up'
    if (this.#lagsFor !== undefined) return 'lagging'
    if (this.owner?.awaitedState() !== undefined) return 'awaiting-state'
    return node.autopilot?.isConfirmed === false ? 'awaiting-vote' : 'ready'
  }

  /**
   * What a lagging node waits for, or undefined if the node does not lag. A snapshot does not delay the first readiness,
   * because it may need space that only the application's deletes can free.
   */
  get #lagsFor(): string | undefined {
    const node = this.#node
    if (node.lag.awaited !== undefined) return node.lag.awaited
    return this.#wasReady && node.awaitsSnapshot === true
      ? 'a snapshot: its log is over its limit'
      : undefined
  }

  get wasReady(): boolean {
    return this.#wasReady
  }

  /** The fields about readiness in the result of `status()`. */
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
    if (state === 'catching-up' && this.#node.machine.isFreed) return 'a snapshot to be loaded'
    if (state === 'catching-up') return 'the writes that were committed before it started'
    if (state === 'lagging') return this.#lagsFor
    if (state === 'awaiting-state') return this.owner?.awaitedState()
    return state === 'awaiting-vote' ? this.#node.autopilot?.waitsFor : undefined
  }

  /**
   * Tells the owner if the node is ready for the first time, and wakes the callers of `wait` if their wait is over. The
   * node calls this after each round of its main loop, and at some other moments, such as when it stops.
   */
  update(): void {
    if (this.#wasReady && this.#waiting.size === 0) return
    const { state } = this
    if (!this.#wasReady && CAUGHT_UP.has(state)) this.owner?.onCaughtUp()
    if (state === 'ready' && !this.#wasReady) {
      this.#wasReady = true
      this.owner?.onFirstReady()
    }
    if (endsWait(state)) for (const resolve of this.#waiting) resolve()
  }

  /**
   * Resolves when the node is ready.
   *
   * @throws `NOT_READY` - the deadline has passed, or the node is leaving its cluster. `STOPPED`, `AbortError`.
   */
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

  /** Builds the error for a caller that cannot wait any longer. The message says what the node is waiting for. */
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

/** Whether `wait` ends in this state. There is no point in waiting for a node that is leaving or has stopped. */
const endsWait = (state: ReadinessState): boolean =>
  state === 'ready' || state === 'leaving' || state === 'stopped'
