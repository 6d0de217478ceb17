/**
 * How a node without a cluster gets into one: it founds one with all the other nodes that it knows of, or
 * joins one that exists. One configuration can never produce two clusters, for founding needs every founder,
 * and each gives one acceptance at a time, durably, and withdraws it only when the coordinator that asked for
 * it has durably given up.
 *
 * The founder whose name sorts first coordinates: it stores {id, members}, asks the others to accept it, and
 * when all have, the cluster exists. A node that misses the announcement learns of it from the others. A
 * coordinator that sees a name sort before its own gives up its attempt.
 *
 * With `lookUp`, any number of nodes found one cluster. The coordinator needs a list of all instances that has itself,
 * and an acceptance from each of them: those that are not founders are witnesses, and join afterwards. Of two
 * coordinators, the one with the newer list has the other one in it, so both cannot succeed. The list also shows that a
 * coordinator is gone, which ends the acceptances that it got. Both decisions need a list that is whole, and newer than
 * every node in it: see `NodeSearch.doubt`.
 */
import { ConcordError } from '../../errors.ts'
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
/** A node that does not answer within this time is taken to be absent. */
const ANSWER_MS = 1000
/** Every answer of DNS is taken to list each instance that has been running for this long. */
export const LIST_LAG_MS = 30_000

/** The founders: the nodes with these names, or the first `count` nodes that are found. */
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
  /** See `Discovery.lookUp`. Only with the plan `expect`, whose count is then a minimum. */
  readonly lookUp?: Discovery['lookUp']
  readonly maxAgeMs?: Discovery['maxAgeMs']
  /** Whether this node asks the other members when one does not admit it. Default false. */
  readonly asksAllMembers?: boolean | undefined
  /** Whether this node joins as a new incarnation when it finds that it was removed (runtime/open/managed/removal-watch.ts). Default false. */
  readonly rejoins?: boolean | undefined
  call(address: string, request: Uint8Array, deadline: CallDeadline): Promise<Uint8Array>
  /** Receives the reason why the node belongs to no cluster yet, whenever that reason changes. */
  waitsFor(problem: string): void
  /** The cluster has an active member with this node's name: this node sends no more requests to join. */
  nameTaken(problem: string): void
}

/** Restricts the clusters that a node founds and joins. */
export interface FoundingRule {
  /** See `Founding.awaitsState`; for the foundings that this node coordinates. */
  readonly awaitsState?: true | undefined
  /**
   * Why this node takes part in no founding now, in words that complete "waits for"; undefined if it may. Called in each
   * round that finds no cluster, and before each acceptance.
   */
  obstacle(): string | undefined
  /** The only cluster that this node may join. */
  readonly clusterId?: string | undefined
  /** Awaited when this node is to belong to a cluster, before its identity records that. */
  beforeEntering?(founding: Founding): Promise<void>
}

/** Maximum number of causes in `waitsFor`. */
const MAX_CAUSES = 3

export class ClusterBootstrap {
  readonly #parts: BootstrapPorts
  readonly #search: NodeSearch
  readonly #rules: FoundingRule[] = []
  lastSearch: SearchResult = { answered: [], silent: [] }
  /** Serializes changes of the identity, so that an answer and a round do not interleave. */
  #changing: Promise<unknown> = Promise.resolve()
  /** Why this node belongs to no cluster yet, in words that complete "waits for"; undefined before the first round. */
  problem: string | undefined
  /** A member of a cluster has answered in the last round. */
  #seesCluster = false
  /** The founding that this node holds, and a monotonic time at which it did. */
  #held: { readonly id: string; readonly sinceMs: number } | undefined
  /** The errors that explain the problem. */
  #causes: readonly string[] = []
  #stopped = false
  /** Another node has this node's name: this node must not take its place while that one restarts. */
  #isNameTaken = false
  #wake: () => void = () => {}

  constructor(parts: BootstrapPorts) {
    this.#parts = parts
    this.#search = new NodeSearch({
      clock: parts.clock,
      self: parts.self,
      candidates: () => parts.candidates(),
      lookUp: parts.lookUp,
      maxAgeMs: parts.maxAgeMs,
      ask: (address, request) => this.#ask(address, request),
    })
  }

  /** Adds a rule; before this node listens for peers. */
  restrict(rule: FoundingRule): void {
    this.#rules.push(rule)
  }

  /** Resolves, once this node belongs to a cluster, with how that was founded; undefined when stopped before. */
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

  /** Whether this node is a founder that can learn from the list of instances that the other founders are gone. */
  get mayStepBack(): boolean {
    const { identity, self, lookUp } = this.#parts
    return lookUp !== undefined && identity.founding !== null && isFounder(self, identity.founding)
  }

  /**
   * Makes a founder a node that has only accepted the founding, as if it had missed the announcement. Only for one that
   * has taken no part in consensus. `run` then enters the same cluster again, unless too many of its founders are gone.
   */
  stepBack(): Promise<void> {
    this.problem = undefined
    return this.#exclusively(() => this.#parts.identity.update({ clusterId: '' }))
  }

  /** For a node that belongs to a cluster. Resolves with true after the time, and with false when it is stopped. */
  async wait(delayMs: number): Promise<boolean> {
    if (!this.#stopped) await this.#pause(delayMs)
    return !this.#stopped
  }

  /** The problem with its causes, which change too often for the log. */
  get waitsFor(): string | undefined {
    if (this.problem === undefined || this.#causes.length === 0) return this.problem
    return `${this.problem} (${this.#causes.slice(0, MAX_CAUSES).join('; ')})`
  }

  // ------------------------------------------------------------------------------------ answering

  describe(): NodeInfo {
    const { self, identity, lookUp } = this.#parts
    const info = { ...self, founding: identity.founding, clusterId: identity.clusterId || null }
    return lookUp === undefined ? info : { ...info, canWitness: true, searchedMs: this.#search.searchedMs }
  }

  /**
   * @param witness the node that is asked, if that is not among the founders: an address may lead to another by now.
   * @throws `NOT_READY` saying why it is not accepted; nothing has changed then.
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
      const held = identity.founding
      if (held?.id === founding.id) return
      const isLater = held === null || (isSame(held.by, founding.by) && held.attempt < founding.attempt)
      if (!isLater) {
        throw notReady(
          `${self.name} has accepted to found a cluster with ${held.by.name}/${held.by.incarnation}`,
        )
      }
      await identity.update({ founding })
    })
  }

  /** All founders have accepted. */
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

  /** An existing cluster has admitted this node, at the request of an operator. */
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

  async #round(): Promise<void> {
    const { identity, self, lookUp } = this.#parts
    const previous = identity.founding
    const isListed = lookUp !== undefined
    // DNS may not list the founders yet.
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
      // What was accepted meanwhile is newer than the answers.
      if (this.#stopped || ours !== '' || founding?.id !== previous?.id) return
      const own = this.#clusterOfFounder(founding, seen)
      if (own !== undefined) return this.#enterCluster(own)
      if (!this.#seesCluster && founding !== null && !this.#isCoordinator(founding))
        return this.#awaitCoordinator(founding, search)
      const members = seen.filter((node) => this.#canAdmit(node))
      if (members.length > 0) return this.#join(members)
      const other = seen.find(({ clusterId }) => clusterId !== null)
      const obstacle = this.#obstacle() ?? (other && `a member of another cluster than that of ${other.name}`)
      if (obstacle !== undefined) return this.#report(obstacle)
      await this.#tryToFound(founding, search)
    })
  }

  /** The founding of an existing cluster that this node enters as a founder, for which it needs no leader. */
  #clusterOfFounder(held: Founding | null, seen: readonly NodeInfo[]): Founding | undefined {
    const { self, lookUp } = this.#parts
    if (lookUp === undefined)
      return held !== null && seen.some(({ clusterId }) => clusterId === held.id) ? held : undefined
    // Not without a majority: founders that are too few for an election would keep each other in the cluster for ever.
    const hasMajority = (founding: Founding): boolean =>
      2 * [self, ...seen].filter((node) => isFounder(node, founding)).length > founding.members.length
    return seen
      .flatMap((node) => (this.#canAdmit(node) ? (node.founding ?? []) : []))
      .find((founding) => isFounder(self, founding) && hasMajority(founding))
  }

  #canAdmit({ clusterId }: NodeInfo): boolean {
    return clusterId !== null && this.#mayJoin(clusterId)
  }

  #mayJoin(id: string): boolean {
    return this.#rules.every(({ clusterId = id }) => clusterId === id)
  }

  #obstacle(): string | undefined {
    return this.#rules.map((rule) => rule.obstacle()).find((obstacle) => obstacle !== undefined)
  }

  #ask(address: string, request: Uint8Array): Promise<Uint8Array> {
    const { clock } = this.#parts
    return this.#parts.call(address, request, { deadlineMs: clock.monotonicMs() + ANSWER_MS })
  }

  #isCoordinator({ by }: Founding): boolean {
    return isSame(by, this.#parts.self)
  }

  /**
   * Withdraws this node's acceptance if the coordinator has durably given up the attempt, or is gone; until then it
   * stands.
   */
  async #awaitCoordinator({ id, by }: Founding, search: Search): Promise<void> {
    const coordinator = search.seen.find((node) => isSame(node, by))
    const isOver =
      coordinator === undefined ? await this.#hasAllFounders(id, search) : coordinator.founding?.id !== id
    if (isOver) return this.#parts.identity.update({ founding: null })
    this.#report(`${by.name}/${by.incarnation}, with which this node has accepted to found a cluster`)
  }

  /** Whether every founder that still runs has answered. They ran when this node accepted, so DNS lists them by now. */
  async #hasAllFounders(id: string, { startedMs, gap }: Search): Promise<boolean> {
    if (this.#held?.id !== id) this.#held = { id, sinceMs: startedMs }
    const isLongAgo = startedMs - this.#held.sinceMs >= LIST_LAG_MS
    if (this.#parts.lookUp === undefined || gap !== undefined || !isLongAgo) return false
    return (await this.#search.doubt()) === undefined
  }

  async #tryToFound(held: Founding | null, search: Search): Promise<void> {
    const { self, identity, entropy, clock } = this.#parts
    const members = this.#founders(search)
    if (members === undefined) return
    if (members[0]!.name !== self.name) {
      // Another node is to coordinate: nodes that have accepted this attempt are free when they learn it.
      if (held !== null) await identity.update({ founding: null })
      return this.#report(this.#search.cacheDoubt() ?? `${members[0]!.name} to found a cluster`)
    }
    const doubt = await this.#search.doubt()
    if (this.#stopped) return
    if (doubt !== undefined) return this.#report(doubt)
    const isHeld = held !== null && JSON.stringify(held.members) === JSON.stringify(members)
    const founding = isHeld
      ? held
      : {
          id: entropy.id(),
          by: nameOf(self),
          attempt: (held?.attempt ?? 0) + 1,
          members,
          foundedAt: clock.wallMs(),
          ...(this.#rules.some(({ awaitsState }) => awaitsState) && { awaitsState: true as const }),
        }
    // From here on an earlier attempt is withdrawn: no node can find it here any more.
    if (!isHeld) await identity.update({ founding })
    const others = members.filter(({ incarnation }) => incarnation !== self.incarnation)
    const witnesses =
      this.#parts.lookUp === undefined
        ? []
        : search.seen.filter((node) => node.canWitness && !isFounder(node, founding))
    const problems = await Promise.all([
      ...others.map((other) => this.#requestAcceptance(other, { kind: 'accept', founding })),
      ...witnesses.map((node) =>
        this.#requestAcceptance(node, { kind: 'witness', founding, node: descriptorOf(node) }),
      ),
    ])
    const problem = problems.find((each) => each !== undefined)
    if (problem !== undefined) return this.#report(problem)
    await this.#enterCluster(founding)
    for (const { address } of others) void this.#notify(address, { kind: 'founded', founding })
  }

  /** Resolves with the reason if the node does not accept. */
  #requestAcceptance({ name, address }: NodeDescriptor, request: JoinRequest): Promise<string | undefined> {
    return this.#ask(address, encodeJoinRequest(request))
      .then((answer) => {
        decodeConfirmation(answer)
        return undefined
      })
      .catch((error: Error) => `${name} at ${address}: ${error.message}`)
  }

  /** A node that misses the message gets the same from its next round of requests. */
  async #notify(address: string, request: JoinRequest): Promise<void> {
    await this.#ask(address, encodeJoinRequest(request)).catch(() => undefined)
  }

  /** The founders in the order of their names, when all are there; else reports which are missing. */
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
      const missing = plan.names.filter((name) => all.every((each) => each.name !== name))
      if (missing.length > 0) return this.#report(`${missing.join(', ')} to answer`, errors)
      return all.filter(({ name }) => plan.names.includes(name))
    }
    const { count } = plan
    // Without a promise from every node, only the overlap of any two groups of founders prevents a second cluster.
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

  async #join(members: readonly NodeInfo[]): Promise<void> {
    const { identity, lookUp, asksAllMembers } = this.#parts
    // An attempt of this node that can no longer complete. With a list the acceptance is kept: a later list may be
    // older than this cluster, and must not lead to another one.
    if (identity.founding !== null && lookUp === undefined) await identity.update({ founding: null })
    const problems: string[] = []
    for (const member of asksAllMembers ? members : members.slice(0, 1)) {
      const problem = await this.#requestAdmission(member)
      if (problem === undefined || this.#stopped) return
      problems.push(problem)
    }
    this.#report(problems[0]!, problems.slice(1))
  }

  /** Resolves with the reason if a later request may succeed. */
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
      // The answer to an earlier request was lost. As a member, this node learns of its removal like any other.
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

  /** Nodes that look for each other interfere least when they are out of step. */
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

const isFounder = (node: Named, { members }: Founding): boolean => members.some((each) => isSame(each, node))

const nameOf = ({ name, incarnation }: NodeDescriptor): Named => ({ name, incarnation })

const notReady = (why: string): ConcordError => new ConcordError('NOT_READY', why, { retryable: true })

/** Why this node would not found a cluster like that; undefined when it would. */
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
