/**
 * Keeps a new node from taking part in two clusters. A "founding" is one attempt to found a cluster, led by one node,
 * its "coordinator". It succeeds only if every founder accepts it, and a node holds only one acceptance at a time. So two
 * foundings that share a node cannot both succeed.
 *
 * The acceptance is stored in the node's "identity", the durable record of who it is and where it belongs.
 *
 * | state    | event                                                          | next state |
 * |----------|----------------------------------------------------------------|------------|
 * | free     | it accepts a founding, or begins one as the coordinator        | accepted   |
 * | accepted | the same coordinator makes a later attempt                     | accepted   |
 * | accepted | the founding can no longer succeed                             | free       |
 * | accepted | all founders have accepted                                     | member     |
 * | either   | a running cluster admits it, or has it among its founders      | member     |
 * | member   | `stepBack`                                                     | accepted   |
 *
 * Invariant: only this class makes these changes, and only one at a time. The node's own rounds use `runStep` for that.
 */
import { ConcordError } from '../../../core/errors.ts'
import type { Founding, IdentityStore, NodeDescriptor } from '../../ports.ts'
import { type BootstrapPlan, isSameNode, problemWith } from './founders.ts'

/** Restricts the clusters that a node founds and joins. */
export interface FoundingRule {
  /** If set, a cluster whose founding this node coordinates serves no call until its first state has been restored. */
  readonly awaitsState?: true | undefined
  /**
   * Returns why this node must not take part in a founding now, in words that complete "waits for". Returns undefined
   * if it may. Called before this node tries to found a cluster, and before it accepts a founding.
   */
  obstacle(): string | undefined
  /** The only cluster that this node may join. */
  readonly clusterId?: string | undefined
  /** Called and awaited just before this node records in its identity that it belongs to the cluster. */
  beforeEntering?(founding: Founding): Promise<void>
}

/** This node's state, which only one step may change until that step ends. */
export interface LockedState {
  /** Replaces the founding that this node has accepted. Null withdraws the acceptance. */
  hold(founding: Founding | null): Promise<void>
  enter(founding: Founding): Promise<void>
}

interface AcceptorParts {
  readonly identity: IdentityStore
  readonly self: NodeDescriptor
  readonly plan: BootstrapPlan
  /** Whether this node has found a running cluster, and must therefore accept no founding. */
  readonly seesCluster: () => boolean
  readonly onEntered: () => void
}

export class Acceptor {
  readonly #parts: AcceptorParts
  readonly #rules: FoundingRule[] = []
  #lastDecision: Promise<unknown> = Promise.resolve()

  constructor(parts: AcceptorParts) {
    this.#parts = parts
  }

  get isMember(): boolean {
    return this.#parts.identity.clusterId !== ''
  }

  /** Adds a rule. Must be called before this node listens for peers. */
  restrict(rule: FoundingRule): void {
    this.#rules.push(rule)
  }

  /** Whether a rule has `awaitsState`. */
  get awaitsState(): boolean {
    return this.#rules.some(({ awaitsState }) => awaitsState)
  }

  mayJoin(clusterId: string): boolean {
    return this.#rules.every((rule) => rule.clusterId === undefined || rule.clusterId === clusterId)
  }

  /** Why a rule forbids taking part in a founding now, if one does. */
  obstacle(): string | undefined {
    return this.#rules.map((rule) => rule.obstacle()).find((obstacle) => obstacle !== undefined)
  }

  /**
   * Runs a step of this node's own, which it has chosen while it held the founding `accepted`. Skips the step if the node
   * has entered a cluster or accepted another founding since then.
   */
  runStep(accepted: Founding | null, step: (state: LockedState) => Promise<void>): Promise<void> {
    const { identity } = this.#parts
    return this.#exclusively(async () => {
      if (this.isMember || identity.founding?.id !== accepted?.id) return
      await step({ hold: (founding) => identity.update({ founding }), enter: (next) => this.#enter(next) })
    })
  }

  /** Leaves the cluster, but keeps the acceptance of its founding. */
  stepBack(): Promise<void> {
    return this.#exclusively(() => this.#parts.identity.update({ clusterId: '' }))
  }

  /** Runs `decide` when all earlier decisions have ended, so that nothing else changes the identity meanwhile. */
  #exclusively(decide: () => Promise<void>): Promise<void> {
    const done = this.#lastDecision.then(decide)
    this.#lastDecision = done.catch(() => undefined)
    return done
  }

  /**
   * Handles a coordinator's request to accept its founding, and stores the acceptance. An acceptance of another
   * founding is replaced only by a later attempt of the same coordinator.
   *
   * @param witness given if this node is asked as a witness. It names the node that the coordinator means, because the
   *   address may belong to another node by now.
   * @throws `NOT_READY` saying why the founding is not accepted. Nothing has changed then.
   */
  accept(founding: Founding, witness?: NodeDescriptor): Promise<void> {
    return this.#exclusively(async () => {
      const { identity, self, plan, seesCluster } = this.#parts
      if (identity.clusterId === founding.id) return
      if (this.isMember) throw notReady(`${self.name} belongs to cluster ${identity.clusterId}`)
      const problem = problemWith(founding, self, plan, witness)
      if (problem !== undefined) throw notReady(problem)
      const obstacle = seesCluster() ? 'the cluster that it has found to admit it' : this.obstacle()
      if (obstacle !== undefined) throw notReady(`${self.name} waits for ${obstacle}`)
      const accepted = identity.founding
      if (accepted?.id === founding.id) return
      if (accepted !== null && !isLaterAttempt(founding, accepted)) {
        const { name, incarnation } = accepted.by
        throw notReady(`${self.name} has accepted to found a cluster with ${name}/${incarnation}`)
      }
      await identity.update({ founding })
    })
  }

  /** Handles the coordinator's announcement that all founders have accepted: this node enters the new cluster. */
  founded(founding: Founding): Promise<void> {
    return this.#exclusively(async () => {
      const { identity, self } = this.#parts
      if (identity.clusterId === founding.id) return
      if (this.isMember || identity.founding?.id !== founding.id) {
        throw notReady(`${self.name} has not accepted founding ${founding.id}`)
      }
      await this.#enter(identity.founding)
    })
  }

  /** Handles the news that an existing cluster has admitted this node at an operator's request: this node enters it. */
  admitted(founding: Founding): Promise<void> {
    return this.#exclusively(async () => {
      const { identity, self } = this.#parts
      if (identity.clusterId === founding.id) return
      if (this.isMember) throw notReady(`${self.name} belongs to cluster ${identity.clusterId}`)
      if (identity.founding !== null && identity.founding.id !== founding.id)
        throw notReady(`${self.name} has accepted to found another cluster`)
      await this.#enter(founding)
    })
  }

  /** Records that this node belongs to the cluster of `founding`. */
  async #enter(founding: Founding): Promise<void> {
    const { identity, self, onEntered } = this.#parts
    if (!this.mayJoin(founding.id)) throw notReady(`${self.name} may not join cluster ${founding.id}`)
    for (const rule of this.#rules) await rule.beforeEntering?.(founding)
    await identity.update({ founding, clusterId: founding.id })
    onEntered()
  }
}

const isLaterAttempt = (founding: Founding, earlier: Founding): boolean =>
  isSameNode(earlier.by, founding.by) && earlier.attempt < founding.attempt

const notReady = (message: string): ConcordError =>
  new ConcordError('NOT_READY', message, { retryable: true })
