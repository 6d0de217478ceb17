/**
 * Gets a node that has no cluster into one. The node either joins a cluster that exists, or founds a new one together
 * with other new nodes. The danger is that nodes with one configuration found two clusters, each with its own data.
 *
 * `run` works in rounds. In each round, the node asks all addresses that it knows who is there (node-search.ts), and
 * then takes the next step. acceptor.ts answers the requests of other nodes, and explains why only one founding can
 * succeed. founding-protocol.ts has the decisions that depend on whether DNS lists all instances.
 *
 * The "founders" are the first voters of a new cluster, and a "founding" is one attempt to found it: an id and a list
 * of founders. The founder whose name sorts first is the "coordinator". For example, with the founders n1, n2 and n3,
 * node n1 stores a founding, and asks n2 and n3 to accept it. Once both have, the cluster exists, and n1 announces
 * that. A node that misses the announcement learns of the cluster in a later round.
 */
import { sleep } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import { descriptorOf } from '../../node/initial-state.ts'
import type { Clock, Discovery, Entropy, Founding, IdentityStore, NodeDescriptor } from '../../ports.ts'
import {
  decodeJoin,
  decodeConfirmation,
  encodeJoinRequest,
  type JoinRequest,
  type NodeInfo,
} from '../peers/join-messages.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'
import { Acceptor, type LockedState } from './acceptor.ts'
import { type BootstrapPlan, type Waiting, chooseFounders, isFounder, isSameNode } from './founders.ts'
import { type FoundingProtocol, listedProtocol, unlistedProtocol } from './founding-protocol.ts'
import { NodeSearch, type Search, type SearchResult } from './node-search.ts'

/** Delay between two rounds of requests. */
const ROUND_MS = 250
/** A node that does not answer within this time counts as silent in that round. */
const ANSWER_MS = 1000
/** Maximum number of causes in `waitsFor`. */
const MAX_CAUSES = 3

export interface BootstrapPorts {
  readonly clock: Clock
  readonly entropy: Entropy
  readonly identity: IdentityStore
  readonly self: NodeDescriptor
  readonly plan: BootstrapPlan
  /** Addresses at which other nodes may be found; this node's own may be among them. */
  candidates(): readonly string[]
  /**
   * Asks DNS for the addresses of all instances (see `Discovery.lookUp`). Given only with the plan `expect`, whose
   * `count` is then the least number of instances that must be running.
   */
  readonly lookUp?: Discovery['lookUp']
  readonly maxAgeMs?: Discovery['maxAgeMs']
  /**
   * Whether this node joins again as a new incarnation when it finds that it was removed from its cluster.
   * runtime/lifecycle/managed/removal-watch.ts does that. Default false.
   */
  readonly rejoins?: boolean | undefined
  call(address: string, request: Uint8Array, deadline: CallDeadline): Promise<Uint8Array>
  /** Receives the reason why the node belongs to no cluster yet, whenever that reason changes. */
  waitsFor(problem: string): void
  /** Called if the cluster already has an active member with this node's name. This node then stops asking to join. */
  nameTaken(problem: string): void
}

export class ClusterBootstrap {
  /** Takes the requests of other nodes. */
  readonly acceptor: Acceptor
  lastSearch: SearchResult = { answered: [], silent: [] }
  readonly #parts: BootstrapPorts
  readonly #search: NodeSearch
  readonly #protocol: FoundingProtocol
  readonly #stopping = new AbortController()
  /** The other nodes that have answered in the last round. */
  #lastSeen: readonly NodeInfo[] = []
  /** Undefined until a round reports it. */
  #waiting: Waiting | undefined
  /**
   * A member of the cluster has this node's name, so no more rounds are run. If this node went on asking, it could take
   * that member's place while the member restarts.
   */
  #isNameTaken = false
  /** Ends the pause between two rounds early. */
  #endPause: () => void = () => {}

  constructor(parts: BootstrapPorts) {
    const { identity, self, plan, lookUp } = parts
    this.#parts = parts
    this.#search = new NodeSearch({ ...parts, ask: (...args) => this.#ask(...args) })
    this.#protocol =
      lookUp === undefined
        ? unlistedProtocol(this.#search, plan)
        : listedProtocol(this.#search, self, (node) => this.#canAdmit(node))
    const seesCluster = (): boolean => this.#protocol.seesCluster(this.#lastSeen)
    this.acceptor = new Acceptor({ identity, self, plan, seesCluster, onEntered: () => this.#endPause() })
  }

  /**
   * Runs rounds until this node belongs to a cluster, and resolves with the founding of that cluster. Resolves with
   * undefined if `stop` is called first.
   */
  async run(): Promise<Founding | undefined> {
    const { identity } = this.#parts
    while (!this.#stopping.signal.aborted) {
      if (this.acceptor.isMember && identity.founding !== null) return identity.founding
      if (!this.#isNameTaken) await this.#round()
      if (!this.acceptor.isMember) await this.#pauseBetweenRounds()
    }
    return undefined
  }

  stop(): void {
    this.#stopping.abort()
    this.#endPause()
  }

  /**
   * Whether `stepBack` makes sense for this node. It must be a founder, and it needs `lookUp`, because only the list of
   * instances can show that the other founders are gone.
   */
  get mayStepBack(): boolean {
    const { identity, self, lookUp } = this.#parts
    return lookUp !== undefined && identity.founding !== null && isFounder(self, identity.founding)
  }

  /**
   * Takes this founder out of its new cluster again, but keeps its acceptance, as if it had missed the announcement.
   * This is the way out if the other founders have vanished before the first election. `run` then enters the same
   * cluster again, unless too many founders are gone. Allowed only if this node has taken no part in Raft yet.
   */
  stepBack(): Promise<void> {
    this.#waiting = undefined
    return this.acceptor.stepBack()
  }

  /** Sleeps for `delayMs`, and resolves with true. Resolves with false as soon as `stop` is called. */
  async wait(delayMs: number): Promise<boolean> {
    const { signal } = this.#stopping
    await sleep(this.#parts.clock, delayMs, { signal, keepAlive: false }).catch(() => undefined)
    return !this.#stopping.signal.aborted
  }

  /**
   * Why this node belongs to no cluster yet, with the errors that cause it, for the status. The log does not get the
   * errors, because they change too often.
   */
  get waitsFor(): string | undefined {
    if (this.#waiting === undefined) return undefined
    const { problem, causes = [] } = this.#waiting
    return causes.length === 0 ? problem : `${problem} (${causes.slice(0, MAX_CAUSES).join('; ')})`
  }

  /** Answers another node that asks who is at this address. */
  describe(): NodeInfo {
    const { self, identity, lookUp } = this.#parts
    const info = { ...self, founding: identity.founding, clusterId: identity.clusterId || null }
    return lookUp === undefined ? info : { ...info, canWitness: true, searchedMs: this.#search.searchedMs }
  }

  async #round(): Promise<void> {
    const accepted = this.#parts.identity.founding
    const search = await this.#protocol.search(accepted)
    this.#lastSeen = search.seen
    this.lastSearch = { answered: search.answered, silent: search.silent }
    await this.acceptor.runStep(accepted, async (state) => {
      if (!this.#stopping.signal.aborted) await this.#takeNextStep(state, accepted, search)
    })
  }

  /** Takes the first step that applies. No other node can change the identity while a step runs. */
  async #takeNextStep(state: LockedState, accepted: Founding | null, search: Search): Promise<void> {
    const { seen } = search
    const ownCluster = this.#protocol.ownCluster(accepted, seen)
    if (ownCluster !== undefined) return state.enter(ownCluster)

    const followsCoordinator = accepted !== null && !isSameNode(accepted.by, this.#parts.self)
    if (followsCoordinator && !this.#protocol.seesCluster(seen))
      return this.#awaitCoordinator(state, accepted, search)

    const members = seen.filter((node) => this.#canAdmit(node))
    if (members.length > 0) return this.#join(state, accepted, members)

    const obstacle = this.acceptor.obstacle()
    if (obstacle !== undefined) return this.#report({ problem: obstacle })

    const foreignMember = seen.find(({ clusterId }) => clusterId !== null)
    if (foreignMember !== undefined)
      return this.#report({ problem: `a member of another cluster than that of ${foreignMember.name}` })

    return this.#tryToFound(state, accepted, search)
  }

  /** Whether the node is a member of a cluster that this node may join. */
  #canAdmit({ clusterId }: NodeInfo): boolean {
    return clusterId !== null && this.acceptor.mayJoin(clusterId)
  }

  // ------------------------------------------------------------------------------------ founding

  /** Withdraws this node's acceptance, but only if the coordinator has durably given up the attempt, or is gone. */
  async #awaitCoordinator(state: LockedState, accepted: Founding, search: Search): Promise<void> {
    const { id, by } = accepted
    const coordinator = search.seen.find((node) => isSameNode(node, by))
    const hasGivenUp = coordinator !== undefined && coordinator.founding?.id !== id
    const isGone = coordinator === undefined && (await this.#protocol.isCoordinatorGone(accepted, search))
    if (hasGivenUp || isGone) return state.hold(null)
    const problem = `${by.name}/${by.incarnation}, with which this node has accepted to found a cluster`
    this.#report({ problem })
  }

  /** Tries to found a cluster, if enough founders are there and this node is their coordinator. */
  async #tryToFound(state: LockedState, lastAttempt: Founding | null, search: Search): Promise<void> {
    const { self, plan } = this.#parts
    const witnesses = search.seen.filter((node) => this.#protocol.isWitness(node))
    const founders = chooseFounders(self, plan, search, witnesses)
    if ('problem' in founders) return this.#report(founders)
    const coordinator = founders[0]!
    if (coordinator.name !== self.name) {
      // Give up this node's attempt. The nodes that have accepted the attempt see that in their next round, and
      // withdraw their acceptances.
      if (lastAttempt !== null) await state.hold(null)
      return this.#report({ problem: this.#search.cacheDoubt() ?? `${coordinator.name} to found a cluster` })
    }
    const doubt = await this.#protocol.doubtBeforeFounding(search)
    if (this.#stopping.signal.aborted) return
    if (doubt !== undefined) return this.#report({ problem: doubt })

    if (lastAttempt !== null && JSON.stringify(lastAttempt.members) === JSON.stringify(founders))
      return this.#coordinate(state, lastAttempt, witnesses)
    // Store the new attempt before any node is asked. That also gives up the earlier attempt, because other nodes no
    // longer find it here.
    const founding = this.#newFounding(founders, (lastAttempt?.attempt ?? 0) + 1)
    await state.hold(founding)
    return this.#coordinate(state, founding, witnesses)
  }

  #newFounding(members: readonly NodeDescriptor[], attempt: number): Founding {
    const { self, entropy, clock } = this.#parts
    const by = { name: self.name, incarnation: self.incarnation }
    const founding = { id: entropy.id(), by, attempt, members, foundedAt: clock.wallMs() }
    return this.acceptor.awaitsState ? { ...founding, awaitsState: true } : founding
  }

  /** Asks the other founders and the witnesses to accept. If all of them do, enters the cluster and announces it. */
  async #coordinate(state: LockedState, founding: Founding, witnesses: readonly NodeInfo[]): Promise<void> {
    const { self } = this.#parts
    const otherFounders = founding.members.filter((node) => node.incarnation !== self.incarnation)
    const mereWitnesses = witnesses.filter((node) => !isFounder(node, founding))
    const problems = await Promise.all([
      ...otherFounders.map((founder) => this.#requestAcceptance(founder, { kind: 'accept', founding })),
      ...mereWitnesses.map((node) =>
        this.#requestAcceptance(node, { kind: 'witness', founding, node: descriptorOf(node) }),
      ),
    ])
    const problem = problems.find((answer) => answer !== undefined)
    if (problem !== undefined) return this.#report({ problem })
    await state.enter(founding)
    const announcement = encodeJoinRequest({ kind: 'founded', founding })
    // Ignore failures. A founder that misses the announcement learns the same in a later round.
    for (const { address } of otherFounders) void this.#ask(address, announcement).catch(() => undefined)
  }

  /** Asks a node to accept a founding. Resolves with undefined if it does, and otherwise with the reason. */
  #requestAcceptance({ name, address }: NodeDescriptor, request: JoinRequest): Promise<string | undefined> {
    return this.#ask(address, encodeJoinRequest(request))
      .then(decodeConfirmation)
      .then(() => undefined)
      .catch((error: Error) => `${name} at ${address}: ${error.message}`)
  }

  // ------------------------------------------------------------------------------------- joining

  /** Asks one member of a cluster after another to admit this node, because some may be cut off from their leader. */
  async #join(state: LockedState, accepted: Founding | null, members: readonly NodeInfo[]): Promise<void> {
    const { self, rejoins } = this.#parts
    if (accepted !== null && !this.#protocol.keepsAcceptanceWhileJoining) await state.hold(null)
    const problems: string[] = []
    for (const { name, address, founding } of members) {
      try {
        const request = encodeJoinRequest({ kind: 'join', node: self, passedOn: false })
        const admission = decodeJoin(await this.#ask(address, request))
        return await state.enter(admission.founding)
      } catch (error) {
        const code = ConcordError.is(error) ? error.code : undefined
        if (code === 'IDENTITY_MISMATCH') return this.#stopForTakenName((error as Error).message)
        // The cluster admitted this node at an earlier request, whose answer was lost, and has removed it since. Enter
        // the cluster anyway. This node then learns of its removal like any other member, and joins as a new incarnation.
        if (code === 'NODE_REMOVED' && rejoins === true && founding !== null) return state.enter(founding)
        problems.push(`${name} at ${address} to admit it: ${(error as Error).message}`)
      }
      if (this.#stopping.signal.aborted) return
    }
    this.#report({ problem: problems[0]!, causes: problems.slice(1) })
  }

  #stopForTakenName(message: string): void {
    this.#isNameTaken = true
    this.#waiting = { problem: `a restart under another name: ${message}` }
    this.#parts.nameTaken(message)
  }

  // ------------------------------------------------------------------------------------ helpers

  #ask(address: string, request: Uint8Array, timeoutMs = ANSWER_MS): Promise<Uint8Array> {
    const { clock } = this.#parts
    return this.#parts.call(address, request, { deadlineMs: clock.monotonicMs() + timeoutMs })
  }

  /** Records why this node has no cluster yet, and passes the problem on if it has changed. */
  #report(waiting: Waiting): void {
    if (waiting.problem !== this.#waiting?.problem) this.#parts.waitsFor(waiting.problem)
    this.#waiting = waiting
  }

  /** The pause has a random length, because nodes that look for each other interfere least when out of step. */
  #pauseBetweenRounds(): Promise<void> {
    const { clock, entropy } = this.#parts
    const delayMs = ROUND_MS * (0.75 + 0.5 * entropy.random())
    return new Promise((resolve) => {
      const timer = clock.after(delayMs, resolve, { keepAlive: false })
      this.#endPause = () => {
        clock.cancel(timer)
        resolve()
      }
    })
  }
}
