/**
 * Gets a node that has no cluster into one. The node either joins a cluster that exists, or founds a new one together
 * with other new nodes. The danger is that nodes with one configuration found two clusters, each with its own data.
 *
 * `run` works in rounds. In each round, the node asks all addresses that it knows who is there (node-search.ts), and
 * then takes the next step. Requests of other nodes arrive through engine/raft-driver/peers/peering.ts, which passes them
 * to methods such as `accept` and `founded`.
 *
 * The "founders" are the first voters of a new cluster, and a "founding" is one attempt to found it: an id and a list
 * of founders. The founder whose name sorts first is the "coordinator". For example, with the founders n1, n2 and n3,
 * node n1 stores a founding, and asks n2 and n3 to accept it. Once both have, the cluster exists, and n1 announces
 * that. A node that misses the announcement learns of the cluster in a later round. A coordinator gives up its attempt
 * if it finds a founder whose name sorts before its own.
 *
 * Two foundings that share a node cannot both succeed. A founding needs every founder, and a node holds only one
 * acceptance at a time. It stores the acceptance in its "identity", the durable record of who it is and where it
 * belongs. As long as it finds no cluster, it withdraws the acceptance only when the coordinator has durably given up,
 * or is known to be gone. A node is identified by its name and its "incarnation", an id that is generated with its data
 * directory.
 *
 * With `lookUp`, DNS lists all running instances, and any number of them end up in one cluster. The coordinator then
 * needs a list that includes itself, and an acceptance from every instance on it. The instances that are not founders
 * are "witnesses", and join afterwards. (A witness needs `lookUp` too. `#founders` handles instances without it.) If
 * there are two coordinators, the one with the newer list finds the other on it and needs its acceptance, so they
 * cannot both succeed. The list can also show that a coordinator is gone. Both decisions need a list that is complete,
 * and newer than every node on it. `NodeSearch.doubt` checks that.
 */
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
import { NodeSearch, type Search, type SearchResult } from './node-search.ts'

/** Delay between two rounds of requests. */
const ROUND_MS = 250
/** A node that does not answer within this time counts as silent in that round. */
const ANSWER_MS = 1000
/** We assume that every answer of DNS lists an instance once that instance has been running for this long. */
export const LIST_LAG_MS = 30_000

/**
 * Says who the founders are: the nodes with these names, or the first `count` by name among the nodes that are found.
 */
export type BootstrapPlan =
  | { readonly kind: 'members'; readonly names: readonly string[] }
  | { readonly kind: 'expect'; readonly count: number }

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

/** Maximum number of causes in `waitsFor`. */
const MAX_CAUSES = 3

export class ClusterBootstrap {
  readonly #parts: BootstrapPorts
  readonly #search: NodeSearch
  readonly #rules: FoundingRule[] = []
  lastSearch: SearchResult = { answered: [], silent: [] }
  /**
   * The last task of `#exclusively`. Changes of the identity run one at a time, so that the answer to another node's
   * request cannot interleave with the decision of a round.
   */
  #changing: Promise<unknown> = Promise.resolve()
  /**
   * Why this node belongs to no cluster yet, in words that complete "waits for"; undefined until a round reports it.
   */
  problem: string | undefined
  /**
   * A member of some cluster has answered in the last round. Set only with `lookUp`. This node then accepts no
   * founding.
   */
  #seesCluster = false
  /** The id of an accepted founding, and a monotonic time by which this node had accepted it. See `#hasAllFounders`. */
  #held: { readonly id: string; readonly sinceMs: number } | undefined
  /** The errors that explain the problem. */
  #causes: readonly string[] = []
  #stopped = false
  /**
   * A member of the cluster has this node's name, so no more rounds are run. If this node went on asking, it could take
   * that member's place while the member restarts.
   */
  #isNameTaken = false
  /** Ends the current `#pause` early. */
  #wake: () => void = () => {}

  constructor(parts: BootstrapPorts) {
    this.#parts = parts
    this.#search = new NodeSearch({
      clock: parts.clock,
      self: parts.self,
      candidates: () => parts.candidates(),
      lookUp: parts.lookUp,
      maxAgeMs: parts.maxAgeMs,
      ask: (address, request, timeoutMs) => this.#ask(address, request, timeoutMs),
    })
  }

  /** Adds a rule. Must be called before this node listens for peers. */
  restrict(rule: FoundingRule): void {
    this.#rules.push(rule)
  }

  /**
   * Runs rounds until this node belongs to a cluster, and resolves with the founding of that cluster. Resolves with
   * undefined if `stop` is called first.
   */
  async run(): Promise<Founding | undefined> {
    while (!this.#stopped) {
      const { clusterId, founding } = this.#parts.identity
      if (clusterId !== '' && founding !== null) return founding
      if (!this.#isNameTaken) await this.#round()
      if (this.#parts.identity.clusterId === '') await this.#pause(ROUND_MS * this.#jitter())
    }
    return undefined
  }

  stop(): void {
    this.#stopped = true
    this.#wake()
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
    this.problem = undefined
    return this.#exclusively(() => this.#parts.identity.update({ clusterId: '' }))
  }

  /**
   * Sleeps for `delayMs`, and resolves with true. Resolves with false as soon as `stop` is called. Use it only while
   * the node belongs to a cluster, because it shares `#wake` with the pauses of `run`.
   */
  async wait(delayMs: number): Promise<boolean> {
    if (!this.#stopped) await this.#pause(delayMs)
    return !this.#stopped
  }

  /**
   * `problem` together with the errors that cause it, for the status. The log gets only `problem`, because the errors
   * change too often.
   */
  get waitsFor(): string | undefined {
    if (this.problem === undefined || this.#causes.length === 0) return this.problem
    return `${this.problem} (${this.#causes.slice(0, MAX_CAUSES).join('; ')})`
  }

  // ------------------------------------------------------------------------------------ answering

  /** Answers another node that asks who is at this address. */
  describe(): NodeInfo {
    const { self, identity, lookUp } = this.#parts
    const info = { ...self, founding: identity.founding, clusterId: identity.clusterId || null }
    return lookUp === undefined ? info : { ...info, canWitness: true, searchedMs: this.#search.searchedMs }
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
      const { identity, self, plan } = this.#parts
      if (identity.clusterId === founding.id) return
      if (identity.clusterId !== '') throw notReady(`${self.name} belongs to cluster ${identity.clusterId}`)
      const problem = problemWith(founding, self, plan, witness)
      if (problem !== undefined) throw notReady(problem)
      const obstacle = this.#seesCluster ? 'the cluster that it has found to admit it' : this.#obstacle()
      if (obstacle !== undefined) throw notReady(`${self.name} waits for ${obstacle}`)
      const storedFounding = identity.founding
      if (storedFounding?.id === founding.id) return
      const isLater =
        storedFounding === null ||
        (isSame(storedFounding.by, founding.by) && storedFounding.attempt < founding.attempt)
      if (!isLater) {
        throw notReady(
          `${self.name} has accepted to found a cluster with ${storedFounding.by.name}/${storedFounding.by.incarnation}`,
        )
      }
      await identity.update({ founding })
    })
  }

  /** Handles the coordinator's announcement that all founders have accepted: this node enters the new cluster. */
  founded(founding: Founding): Promise<void> {
    return this.#exclusively(async () => {
      const { identity, self } = this.#parts
      if (identity.clusterId === founding.id) return
      if (identity.clusterId !== '' || identity.founding?.id !== founding.id) {
        throw notReady(`${self.name} has not accepted founding ${founding.id}`)
      }
      await this.#enterCluster(identity.founding)
    })
  }

  /** Handles the news that an existing cluster has admitted this node at an operator's request: this node enters it. */
  admitted(founding: Founding): Promise<void> {
    return this.#exclusively(async () => {
      const { identity, self } = this.#parts
      if (identity.clusterId === founding.id) return
      if (identity.clusterId !== '') throw notReady(`${self.name} belongs to cluster ${identity.clusterId}`)
      if (identity.founding !== null && identity.founding.id !== founding.id)
        throw notReady(`${self.name} has accepted to found another cluster`)
      await this.#enterCluster(founding)
    })
  }

  async #enterCluster(founding: Founding): Promise<void> {
    if (!this.#mayJoin(founding.id))
      throw notReady(`${this.#parts.self.name} may not join cluster ${founding.id}`)
    for (const rule of this.#rules) await rule.beforeEntering?.(founding)
    await this.#parts.identity.update({ founding, clusterId: founding.id })
    this.#wake()
  }

  // --------------------------------------------------------------------- requests to the other nodes

  /**
   * Asks who is there, and then takes the first step that applies: enter a cluster of which this node is a founder,
   * wait for the coordinator whose founding it has accepted, join a cluster, or try to found one. With `lookUp`, this
   * node does not wait for its coordinator if a member of some cluster has answered.
   */
  async #round(): Promise<void> {
    const { identity, self, lookUp } = this.#parts
    const previous = identity.founding
    const isListed = lookUp !== undefined
    // With `lookUp`, also ask the founders of the founding that this node holds, because DNS may not list them yet.
    const founders = isListed ? (previous?.members.map(({ address }) => address) ?? []) : []
    const search = await this.#search.run(
      founders,
      (node) => isListed && this.#canAdmit(node) && !(node.founding && isFounder(self, node.founding)),
    )
    const { seen, answered, silent } = search
    this.lastSearch = { answered, silent }
    this.#seesCluster = isListed && seen.some(({ clusterId }) => clusterId !== null)
    await this.#exclusively(async () => {
      const { clusterId: ours, founding } = identity
      // If this node has entered a cluster or accepted a founding during the search, the answers are out of date.
      if (this.#stopped || ours !== '' || founding?.id !== previous?.id) return
      const ownCluster = this.#clusterOfFounder(founding, seen)
      if (ownCluster !== undefined) return this.#enterCluster(ownCluster)
      if (!this.#seesCluster && founding !== null && !this.#isCoordinator(founding))
        return this.#awaitCoordinator(founding, search)
      const members = seen.filter((node) => this.#canAdmit(node))
      if (members.length > 0) return this.#join(members)
      const foreignMember = seen.find(({ clusterId }) => clusterId !== null)
      const obstacle =
        this.#obstacle() ??
        (foreignMember && `a member of another cluster than that of ${foreignMember.name}`)
      if (obstacle !== undefined) return this.#report(obstacle)
      await this.#tryToFound(founding, search)
    })
  }

  /**
   * Looks for an existing cluster of which this node is a founder, and returns its founding. A founder is a member from
   * the beginning, so it can enter without being admitted by a leader.
   */
  #clusterOfFounder(storedFounding: Founding | null, seen: readonly NodeInfo[]): Founding | undefined {
    const { self, lookUp } = this.#parts
    if (lookUp === undefined)
      return storedFounding !== null && seen.some(({ clusterId }) => clusterId === storedFounding.id)
        ? storedFounding
        : undefined
    // Enter only if a majority of the founders is present. Otherwise, founders that are too few for an election would
    // keep each other in the cluster for ever: each one that steps back would see another, and enter again.
    const hasMajority = (founding: Founding): boolean =>
      2 * [self, ...seen].filter((node) => isFounder(node, founding)).length > founding.members.length
    return seen
      .flatMap((node) => (this.#canAdmit(node) ? (node.founding ?? []) : []))
      .find((founding) => isFounder(self, founding) && hasMajority(founding))
  }

  /** Whether the given node is a member of a cluster that this node may join. */
  #canAdmit({ clusterId }: NodeInfo): boolean {
    return clusterId !== null && this.#mayJoin(clusterId)
  }

  #mayJoin(id: string): boolean {
    return this.#rules.every(({ clusterId = id }) => clusterId === id)
  }

  #obstacle(): string | undefined {
    return this.#rules.map((rule) => rule.obstacle()).find((obstacle) => obstacle !== undefined)
  }

  #ask(address: string, request: Uint8Array, timeoutMs = ANSWER_MS): Promise<Uint8Array> {
    const { clock } = this.#parts
    return this.#parts.call(address, request, { deadlineMs: clock.monotonicMs() + timeoutMs })
  }

  #isCoordinator({ by }: Founding): boolean {
    return isSame(by, this.#parts.self)
  }

  /**
   * Withdraws this node's acceptance if the coordinator has durably given up the attempt, or is gone. Otherwise the
   * acceptance stands, and this node reports that it waits for the coordinator.
   */
  async #awaitCoordinator({ id, by }: Founding, search: Search): Promise<void> {
    const coordinator = search.seen.find((node) => isSame(node, by))
    const isOver =
      coordinator === undefined ? await this.#hasAllFounders(id, search) : coordinator.founding?.id !== id
    if (isOver) return this.#parts.identity.update({ founding: null })
    this.#report(`${by.name}/${by.incarnation}, with which this node has accepted to found a cluster`)
  }

  /**
   * Whether every founder that still runs has answered in this round, so that a silent coordinator must be gone. This
   * can be known only with `lookUp`. The founders were running when this node accepted, so after `LIST_LAG_MS` DNS
   * lists all that still run. It is then enough that every listed instance has answered.
   */
  async #hasAllFounders(id: string, { startedMs, gap }: Search): Promise<boolean> {
    if (this.#held?.id !== id) this.#held = { id, sinceMs: startedMs }
    const isLongAgo = startedMs - this.#held.sinceMs >= LIST_LAG_MS
    if (this.#parts.lookUp === undefined || gap !== undefined || !isLongAgo) return false
    return (await this.#search.doubt()) === undefined
  }

  /**
   * Tries to found a cluster, if enough founders are there and this node is their coordinator. `lastAttempt` is this
   * node's own earlier attempt, which is continued if the founders are still the same.
   */
  async #tryToFound(lastAttempt: Founding | null, search: Search): Promise<void> {
    const { self, identity, entropy, clock } = this.#parts
    const members = this.#founders(search)
    if (members === undefined) return
    if (members[0]!.name !== self.name) {
      // Another node is to coordinate, so give up this node's attempt. The nodes that have accepted the attempt see
      // that in their next round, and withdraw their acceptances.
      if (lastAttempt !== null) await identity.update({ founding: null })
      return this.#report(this.#search.cacheDoubt() ?? `${members[0]!.name} to found a cluster`)
    }
    const doubt = await this.#doubtBeforeFounding(search)
    if (this.#stopped) return
    if (doubt !== undefined) return this.#report(doubt)
    const isHeld = lastAttempt !== null && JSON.stringify(lastAttempt.members) === JSON.stringify(members)
    const founding = isHeld
      ? lastAttempt
      : {
          id: entropy.id(),
          by: nameOf(self),
          attempt: (lastAttempt?.attempt ?? 0) + 1,
          members,
          foundedAt: clock.wallMs(),
          ...(this.#rules.some(({ awaitsState }) => awaitsState) && { awaitsState: true as const }),
        }
    // Storing the new attempt also gives up the earlier one, because other nodes no longer find it here.
    if (!isHeld) await identity.update({ founding })
    const others = members.filter(({ incarnation }) => incarnation !== self.incarnation)
    const witnesses =
      this.#parts.lookUp === undefined
        ? []
        : search.seen.filter((node) => node.canWitness && !isFounder(node, founding))
    const problems = await Promise.all([
      ...others.map((founder) => this.#requestAcceptance(founder, { kind: 'accept', founding })),
      ...witnesses.map((node) =>
        this.#requestAcceptance(node, { kind: 'witness', founding, node: descriptorOf(node) }),
      ),
    ])
    const problem = problems.find((answer) => answer !== undefined)
    if (problem !== undefined) return this.#report(problem)
    await this.#enterCluster(founding)
    for (const { address } of others) void this.#notify(address, { kind: 'founded', founding })
  }

  /** Returns why the search may have missed a running cluster, or undefined if there is no reason to wait. */
  async #doubtBeforeFounding(search: Search): Promise<string | undefined> {
    const { plan, lookUp } = this.#parts
    if (lookUp !== undefined) return this.#search.doubt()
    // If the config names the founders, all of them have answered, and no other node matters.
    return plan.kind === 'members' ? undefined : this.#search.slowMemberDoubt(search)
  }

  /** Asks a node to accept a founding. Resolves with undefined if it does, and otherwise with the reason. */
  #requestAcceptance({ name, address }: NodeDescriptor, request: JoinRequest): Promise<string | undefined> {
    return this.#ask(address, encodeJoinRequest(request))
      .then((answer) => {
        decodeConfirmation(answer)
        return undefined
      })
      .catch((error: Error) => `${name} at ${address}: ${error.message}`)
  }

  /** Sends a message, and ignores a failure. A node that misses the message learns the same in a later round. */
  async #notify(address: string, request: JoinRequest): Promise<void> {
    await this.#ask(address, encodeJoinRequest(request)).catch(() => undefined)
  }

  /** Returns the founders, sorted by name. If they cannot be chosen yet, reports why and returns undefined. */
  #founders({ seen, errors, gap }: Search): NodeDescriptor[] | undefined {
    const { self, plan, lookUp } = this.#parts
    if (gap !== undefined) return this.#report(gap, errors)
    const all = [self, ...seen.map(descriptorOf)].sort((a, b) => (a.name < b.name ? -1 : 1))
    const duplicate = all.find(({ name }, at) => all[at - 1]?.name === name)
    if (duplicate !== undefined)
      return this.#report(
        `one of the two nodes named ${duplicate.name} to stop: each needs a node.id of its own`,
      )
    if (plan.kind === 'members') {
      const missing = plan.names.filter((name) => all.every((node) => node.name !== name))
      if (missing.length > 0) return this.#report(`${missing.join(', ')} to answer`, errors)
      return all.filter(({ name }) => plan.names.includes(name))
    }
    const { count } = plan
    // Unless every node can be a witness, a second cluster is prevented only if any two groups of founders share a
    // node. That needs fewer than twice `count` nodes. With a count of 3, six nodes could form two separate groups.
    const canAllPromise = lookUp !== undefined && seen.every(({ canWitness }) => canWitness)
    if (!canAllPromise && all.length >= 2 * count) {
      return this.#report(
        `${all.length} candidates to become fewer than twice ${count}, which could found two clusters`,
      )
    }
    if (all.length < count) {
      return this.#report(`${count - all.length} more of ${count} nodes (cluster.expect) to answer`, errors)
    }
    return all.slice(0, count)
  }

  /** Asks the members of a cluster in turn to admit this node, because some may be cut off from their leader. */
  async #join(members: readonly NodeInfo[]): Promise<void> {
    const { identity, lookUp } = this.#parts
    // A cluster exists, so this node's own attempt can no longer complete, and is given up. With `lookUp`, the stored
    // founding is kept instead. A later answer of DNS may be a cached one from before this cluster existed, and must
    // not lead to a second cluster.
    if (identity.founding !== null && lookUp === undefined) await identity.update({ founding: null })
    const problems: string[] = []
    for (const member of members) {
      const problem = await this.#requestAdmission(member)
      if (problem === undefined || this.#stopped) return
      problems.push(problem)
    }
    this.#report(problems[0]!, problems.slice(1))
  }

  /**
   * Asks one member to admit this node, and enters the cluster if it does. Resolves with undefined if this node has
   * entered, or if its name is taken. After any other failure of the request, resolves with the reason.
   */
  async #requestAdmission({ name, address, founding }: NodeInfo): Promise<string | undefined> {
    const { self, rejoins } = this.#parts
    try {
      const answer = await this.#ask(
        address,
        encodeJoinRequest({ kind: 'join', node: self, passedOn: false }),
      )
      await this.#enterCluster(decodeJoin(answer).founding)
      return undefined
    } catch (error) {
      // The cluster admitted this node at an earlier request, whose answer was lost, and has removed it since. Enter
      // the cluster anyway. This node then learns of its removal like any other member, and joins as a new incarnation.
      if (ConcordError.is(error) && error.code === 'NODE_REMOVED' && rejoins === true && founding !== null) {
        await this.#enterCluster(founding)
        return undefined
      }
      if (ConcordError.is(error) && error.code === 'IDENTITY_MISMATCH') {
        this.#isNameTaken = true
        this.problem = `a restart under another name: ${error.message}`
        this.#causes = []
        this.#parts.nameTaken(error.message)
        return undefined
      }
      return `${name} at ${address} to admit it: ${(error as Error).message}`
    }
  }

  // ------------------------------------------------------------------------------------ helpers

  /** Records why this node has no cluster yet, and passes the reason on if it has changed. */
  #report(problem: string, causes: readonly string[] = []): undefined {
    this.#causes = causes
    if (problem !== this.problem) this.#parts.waitsFor(problem)
    this.problem = problem
  }

  #exclusively<T>(change: () => Promise<T>): Promise<T> {
    const done = this.#changing.then(change)
    this.#changing = done.catch(() => undefined)
    return done
  }

  /** A random factor for the pause between rounds. Nodes that look for each other interfere least when out of step. */
  #jitter(): number {
    return 0.75 + 0.5 * this.#parts.entropy.random()
  }

  #pause(delayMs: number): Promise<void> {
    const { clock } = this.#parts
    return new Promise((resolve) => {
      const timer = clock.after(delayMs, resolve, { keepAlive: false })
      this.#wake = () => {
        clock.cancel(timer)
        resolve()
      }
    })
  }
}

type Named = Pick<NodeDescriptor, 'name' | 'incarnation'>

const isSame = (a: Named, b: Named): boolean => a.name === b.name && a.incarnation === b.incarnation

const isFounder = (node: Named, { members }: Founding): boolean =>
  members.some((member) => isSame(member, node))

const nameOf = ({ name, incarnation }: NodeDescriptor): Named => ({ name, incarnation })

const notReady = (message: string): ConcordError =>
  new ConcordError('NOT_READY', message, { retryable: true })

/** Checks a founding against this node's name and plan. Returns why it does not fit, or undefined if it does. */
function problemWith(
  founding: Founding,
  self: NodeDescriptor,
  plan: BootstrapPlan,
  witness: NodeDescriptor | undefined,
): string | undefined {
  const { by, members } = founding
  const names = members.map(({ name }) => name)
  if (witness !== undefined && !isSame(witness, self)) return `expected ${witness.name}, found ${self.name}`
  if (witness === undefined && !isFounder(self, founding)) {
    return `${self.name}/${self.incarnation} is not among the founders ${names.join(', ')}`
  }
  if (!isSame(members[0]!, by)) return `${by.name} is not the first of the founders`
  if (plan.kind === 'expect') {
    return names.length === plan.count ? undefined : `expected ${plan.count} founders, found ${names.length}`
  }
  const isOther = names.length !== plan.names.length || plan.names.some((name) => !names.includes(name))
  return isOther ? `expected the founders ${plan.names.join(', ')}, found ${names.join(', ')}` : undefined
}
