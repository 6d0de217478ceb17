/**
 * How a node without a cluster gets into one: it founds one with all the other nodes that it knows of, or
 * joins one that exists. One configuration can never produce two clusters, for founding needs every founder,
 * and each gives one acceptance at a time, durably, and withdraws it only when the coordinator that asked for
 * it has durably given up.
 *
 * The founder whose name sorts first coordinates: it stores {id, members}, asks the others to accept it, and
 * when all have, the cluster exists. A node that misses the announcement learns of it from the others. A
 * coordinator that sees a name sort before its own gives up its attempt.
 */
import { ConcordError } from '../../errors.ts'
import type { Clock, Entropy, Founding, IdentityStore, NodeDescriptor } from '../../ports.ts'
import {
  decodeJoin,
  decodeNodeInfo,
  decodeConfirmation,
  encodeJoinRequest,
  type JoinRequest,
  type NodeInfo,
} from '../peers/join-messages.ts'
import type { CallDeadline } from '../../node/replicated-log.ts'

/** Delay between two rounds of requests. */
const ROUND_MS = 250
/** A node that does not answer within this time is taken to be absent. */
const ANSWER_MS = 1000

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
  call(address: string, request: Uint8Array, deadline: CallDeadline): Promise<Uint8Array>
  /** Receives the reason why the node belongs to no cluster yet, whenever that reason changes. */
  waitsFor(problem: string): void
  /** The cluster has an active member with this node's name: this node sends no more requests to join. */
  nameTaken(problem: string): void
}

/** Results of the last round of requests. */
export interface SearchResult {
  /** Nodes that have answered, by name and address. */
  readonly answered: readonly string[]
  /** Addresses at which no node has answered. */
  readonly silent: readonly string[]
}

/** Maximum number of causes in `waitsFor`. */
const MAX_CAUSES = 3

export class ClusterBootstrap {
  readonly #parts: BootstrapPorts
  lastSearch: SearchResult = { answered: [], silent: [] }
  /** Serializes changes of the identity, so that an answer and a round do not interleave. */
  #changing: Promise<unknown> = Promise.resolve()
  /** Why this node belongs to no cluster yet, in words that complete "waits for"; undefined before the first round. */
  problem: string | undefined
  /** The errors of the addresses that did not answer in the last round. */
  #errors: readonly string[] = []
  /** The errors that explain the problem. */
  #causes: readonly string[] = []
  #stopped = false
  /** Another node has this node's name: this node must not take its place while that one restarts. */
  #isNameTaken = false
  #wake: () => void = () => {}

  constructor(parts: BootstrapPorts) {
    this.#parts = parts
  }

  /** Resolves, once this node belongs to a cluster, with how that was founded; undefined when stopped before. */
  async run(): Promise<Founding | undefined> {
    while (!this.#stopped) {
      const { clusterId, founding } = this.#parts.identity
      if (clusterId !== '' && founding !== null) return founding
      if (!this.#isNameTaken) await this.#round()
      if (this.#parts.identity.clusterId === '') await this.#pause()
    }
    return undefined
  }

  stop(): void {
    this.#stopped = true
    this.#wake()
  }

  /** The problem with its causes, which change too often for the log. */
  get waitsFor(): string | undefined {
    if (this.problem === undefined || this.#causes.length === 0) return this.problem
    return `${this.problem} (${this.#causes.slice(0, MAX_CAUSES).join('; ')})`
  }

  // ------------------------------------------------------------------------------------ answering

  describe(): NodeInfo {
    const { self, identity } = this.#parts
    return { ...self, founding: identity.founding, clusterId: identity.clusterId || null }
  }

  /** @throws `NOT_READY` saying why it is not accepted; nothing has changed then. */
  accept(founding: Founding): Promise<void> {
    return this.#exclusively(async () => {
      const { identity, self, plan } = this.#parts
      if (identity.clusterId === founding.id) return
      if (identity.clusterId !== '') throw notReady(`${self.name} belongs to cluster ${identity.clusterId}`)
      const problem = problemWith(founding, self, plan)
      if (problem !== undefined) throw notReady(problem)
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
      if (identity.founding !== null) throw notReady(`${self.name} has accepted to found another cluster`)
      await this.#enterCluster(founding)
    })
  }

  async #enterCluster(founding: Founding): Promise<void> {
    await this.#parts.identity.update({ founding, clusterId: founding.id })
    this.#wake()
  }

  // --------------------------------------------------------------------- requests to the other nodes

  async #round(): Promise<void> {
    const { identity } = this.#parts
    const previous = identity.founding
    const seen = await this.#search()
    await this.#exclusively(async () => {
      const { clusterId: ours, founding } = identity
      // What was accepted meanwhile is newer than the answers.
      if (ours !== '' || founding?.id !== previous?.id) return
      if (founding !== null && seen.some(({ clusterId }) => clusterId === founding.id))
        return this.#enterCluster(founding)
      if (founding !== null && !this.#isOwn(founding)) return this.#awaitCoordinator(founding, seen)
      const member = seen.find(({ clusterId }) => clusterId !== null)
      if (member !== undefined) return this.#join(member)
      await this.#bootstrap(founding, seen)
    })
  }

  /** The answers of all nodes that respond, this one excluded. */
  async #search(): Promise<NodeInfo[]> {
    const { self } = this.#parts
    const request = encodeJoinRequest({ kind: 'who' })
    const addresses = [...new Set(this.#parts.candidates())].filter((address) => address !== self.address)
    const errors: string[] = []
    const noAnswer = (error: Error): undefined => void errors.push(error.message)
    const answers = await Promise.all(
      addresses.map((address) => this.#ask(address, request).then(decodeNodeInfo).catch(noAnswer)),
    )
    this.#errors = errors.sort()
    this.lastSearch = {
      answered: answers
        .flatMap((node) => (node === undefined ? [] : [`${node.name} at ${node.address}`]))
        .sort(),
      silent: addresses.filter((_, at) => answers[at] === undefined),
    }
    const byIncarnation = new Map(
      answers.flatMap((node) => (node === undefined ? [] : [[node.incarnation, node]])),
    )
    byIncarnation.delete(self.incarnation)
    return [...byIncarnation.values()]
  }

  #ask(address: string, request: Uint8Array): Promise<Uint8Array> {
    const { clock } = this.#parts
    return this.#parts.call(address, request, { deadlineMs: clock.monotonicMs() + ANSWER_MS })
  }

  #isOwn({ by }: Founding): boolean {
    return isSame(by, this.#parts.self)
  }

  /**
   * Withdraws this node's acceptance if the coordinator has durably given up the attempt; until then it
   * stands.
   */
  async #awaitCoordinator({ id, by }: Founding, seen: readonly NodeInfo[]): Promise<void> {
    const coordinator = seen.find((node) => isSame(node, by))
    if (coordinator !== undefined && coordinator.founding?.id !== id) {
      return this.#parts.identity.update({ founding: null })
    }
    this.#report(`${by.name}/${by.incarnation}, with which this node has accepted to found a cluster`)
  }

  async #bootstrap(held: Founding | null, seen: readonly NodeInfo[]): Promise<void> {
    const { self, identity, entropy, clock } = this.#parts
    const members = this.#founders(seen)
    if (members === undefined) return
    if (members[0]!.name !== self.name) {
      // Another node is to coordinate: nodes that have accepted this attempt are free when they learn it.
      if (held !== null) await identity.update({ founding: null })
      return this.#report(`${members[0]!.name} to found a cluster`)
    }
    const isHeld = held !== null && JSON.stringify(held.members) === JSON.stringify(members)
    const founding = isHeld
      ? held
      : {
          id: entropy.id(),
          by: nameOf(self),
          attempt: (held?.attempt ?? 0) + 1,
          members,
          foundedAt: clock.wallMs(),
        }
    // From here on an earlier attempt is withdrawn: no node can find it here any more.
    if (!isHeld) await identity.update({ founding })
    const others = members.filter(({ incarnation }) => incarnation !== self.incarnation)
    const problems = await Promise.all(others.map((other) => this.#requestAcceptance(other, founding)))
    const problem = problems.find((each) => each !== undefined)
    if (problem !== undefined) return this.#report(problem)
    await this.#enterCluster(founding)
    for (const { address } of others) void this.#notify(address, { kind: 'founded', founding })
  }

  /** Resolves with the reason if the node does not accept. */
  #requestAcceptance({ name, address }: NodeDescriptor, founding: Founding): Promise<string | undefined> {
    return this.#ask(address, encodeJoinRequest({ kind: 'accept', founding }))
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
  #founders(seen: readonly NodeInfo[]): NodeDescriptor[] | undefined {
    const { self, plan } = this.#parts
    const all = [self, ...seen.map(descriptorOf)].sort((a, b) => (a.name < b.name ? -1 : 1))
    const duplicate = all.find(({ name }, at) => all[at - 1]?.name === name)
    if (duplicate !== undefined) return this.#report(`one of the two nodes named ${duplicate.name} to stop`)
    if (plan.kind === 'members') {
      const missing = plan.names.filter((name) => all.every((each) => each.name !== name))
      if (missing.length > 0) return this.#report(`${missing.join(', ')} to answer`, this.#errors)
      return all.filter(({ name }) => plan.names.includes(name))
    }
    const { count } = plan
    if (all.length >= 2 * count) {
      return this.#report(
        `${all.length} candidates to become fewer than twice ${count}, which could found two clusters`,
      )
    }
    if (all.length < count) {
      return this.#report(`${count - all.length} more of ${count} nodes to answer`, this.#errors)
    }
    return all.slice(0, count)
  }

  async #join({ name, address }: NodeInfo): Promise<void> {
    const { self, identity } = this.#parts
    // An attempt of this node that can no longer complete.
    if (identity.founding !== null) await identity.update({ founding: null })
    try {
      const answer = await this.#ask(
        address,
        encodeJoinRequest({ kind: 'join', node: self, passedOn: false }),
      )
      await this.#enterCluster(decodeJoin(answer).founding)
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'IDENTITY_MISMATCH') {
        this.#isNameTaken = true
        this.problem = `a restart under another name: ${error.message}`
        this.#causes = []
        return this.#parts.nameTaken(error.message)
      }
      this.#report(`${name} at ${address} to admit it: ${(error as Error).message}`)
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

  /** With jitter: nodes that look for each other interfere least when they are out of step. */
  #pause(): Promise<void> {
    const { clock, entropy } = this.#parts
    return new Promise((resolve) => {
      const timer = clock.after(ROUND_MS * (0.75 + 0.5 * entropy.random()), resolve)
      this.#wake = () => {
        clock.cancel(timer)
        resolve()
      }
    })
  }
}

type Named = Pick<NodeDescriptor, 'name' | 'incarnation'>

const isSame = (a: Named, b: Named): boolean => a.name === b.name && a.incarnation === b.incarnation

const nameOf = ({ name, incarnation }: NodeDescriptor): Named => ({ name, incarnation })

const descriptorOf = ({ name, incarnation, address }: NodeDescriptor): NodeDescriptor => ({
  name,
  incarnation,
  address,
})

const notReady = (why: string): ConcordError => new ConcordError('NOT_READY', why, { retryable: true })

/** Why this node would not found a cluster like that; undefined when it would. */
function problemWith(
  { by, members }: Founding,
  self: NodeDescriptor,
  plan: BootstrapPlan,
): string | undefined {
  const names = members.map(({ name }) => name)
  if (!members.some((member) => isSame(member, self))) {
    return `${self.name}/${self.incarnation} is not among the founders ${names.join(', ')}`
  }
  if (!isSame(members[0]!, by)) return `${by.name} is not the first of the founders`
  if (plan.kind === 'expect') {
    return names.length === plan.count ? undefined : `expected ${plan.count} founders, found ${names.length}`
  }
  const isOther = names.length !== plan.names.length || plan.names.some((name) => !names.includes(name))
  return isOther ? `expected the founders ${plan.names.join(', ')}, found ${names.join(', ')}` : undefined
}
