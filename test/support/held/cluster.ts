/** Several nodes in one process, with one test clock and a network that the test can partition. */
import type { Kv } from '../../../engine/calls/store/kv.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import { createMachine } from '../../../core/machine/index.ts'
import { RaftNode } from '../../../engine/raft-driver/node.ts'
import type { NodeLimits } from '../../../engine/node/node-state.ts'
import type { SettingValues } from '../../../engine/node/member-checks/member-data.ts'
import type { Comparison } from '../../../engine/node/comparison.ts'
import type { Installed } from '../../../engine/node/snapshots.ts'
import type { Network } from '../../../engine/node/network.ts'
import { createRaft } from '../../../core/raft/index.ts'
import type { Membership, Message, NodeId, RaftConfig } from '../../../core/raft/index.ts'
import { openMemoryStorage } from '../../../runtime/storage/memory.ts'
import { createTelemetry } from '../../../core/telemetry.ts'
import { HeldClock } from '../clock.ts'
import { copyOfEntry, HeldLog, raftConfig, storeOn } from './node.ts'

const MIB = 1024 * 1024

export interface HeldMember {
  readonly id: NodeId
  readonly raftNode: RaftNode
  readonly db: Kv
  readonly log: HeldLog
  readonly failures: Error[]
  readonly unreadable: Error[]
  readonly installed: Installed[]
  readonly differing: Comparison[]
  readonly disagreed: string[]
  /** Whether it has recorded that its last entries are no longer in doubt. */
  readonly tail: { settled: number }
}

export interface Options {
  /** The name of a node that may have lost the last entries of its log. */
  readonly inDoubt?: string
  readonly limits?: Partial<NodeLimits>
  readonly raft?: Partial<RaftConfig>
  /** The settings in the config of each node, by its name. */
  readonly wanted?: Readonly<Record<string, SettingValues>>
}

/** Delivers messages and calls between the nodes, or loses them. */
export class TestNetwork {
  readonly nodes = new Map<NodeId, HeldMember>()
  /** Nothing passes between nodes of different groups. Without groups, all nodes are connected. */
  groups: readonly (readonly NodeId[])[] = []
  /** Makes each call in place of the network. `deliver` passes a request, by default the caller's, to the node, and returns its answer. */
  intercept:
    | ((request: Uint8Array, deliver: (request?: Uint8Array) => Promise<Uint8Array>) => Promise<Uint8Array>)
    | undefined
  readonly #clock: HeldClock

  constructor(clock: HeldClock) {
    this.#clock = clock
  }

  of(from: NodeId): Network {
    return {
      peerStats: [],
      waitsFor: undefined,
      send: (to, message) => this.#send(from, to, message),
      call: (to, request, { signal }) => {
        const deliver = (sent = request) => this.#call(from, to as NodeId, sent)
        return new Promise((resolve, reject) => {
          signal?.addEventListener('abort', () => reject(new AbortError(undefined, 'unknown')))
          ;(this.intercept?.(request, deliver) ?? deliver()).then(resolve, reject)
        })
      },
      invite: () => Promise.reject(new Error('there is no empty node')),
    }
  }

  passes(from: NodeId, to: NodeId): boolean {
    if (!this.nodes.has(to)) return false
    return this.groups.length === 0 || this.groups.some((group) => group.includes(from) && group.includes(to))
  }

  #send(from: NodeId, to: NodeId, sent: Message): void {
    const message = sent.type === 'appendEntries' ? { ...sent, entries: sent.entries.map(copyOfEntry) } : sent
    this.#clock.soon(() => {
      if (this.passes(from, to)) this.nodes.get(to)?.raftNode.receive(from, message)
    })
  }

  async #call(from: NodeId, to: NodeId, request: Uint8Array): Promise<Uint8Array> {
    await new Promise<void>((resolve) => this.#clock.soon(resolve))
    if (!this.passes(from, to)) throw new ConcordError('NO_LEADER', `${to} cannot be reached`)
    const answer = await this.nodes.get(to)!.raftNode.answer(request)
    await new Promise<void>((resolve) => this.#clock.soon(resolve))
    if (!this.passes(to, from)) {
      throw new ConcordError('CONNECTION_LOST', 'the answer was lost')
    }
    return answer
  }
}

export class HeldCluster {
  readonly clock = new HeldClock()
  readonly network = new TestNetwork(this.clock)
  readonly #membership: Membership
  readonly #options: Options
  #starts = 0

  constructor(count: number, options: Options = {}) {
    const voters = Array.from({ length: count }, (_, n) => `n${n + 1}/x`)
    const members = Object.fromEntries(
      voters.map((id) => [id, { name: id.slice(0, 2), incarnation: 'x', address: '' }]),
    )
    this.#membership = { voters, outgoing: [], learners: [], members, removed: [] }
    this.#options = options
    for (const id of voters) this.start(id)
  }

  get nodes(): HeldMember[] {
    return [...this.network.nodes.values()]
  }

  node(name: string): HeldMember {
    return this.network.nodes.get(`${name}/x`)!
  }

  /** Starts a node without data, as a founder does. */
  start(id: NodeId): HeldMember {
    const { clock, network } = this
    const log = new HeldLog()
    const failures: Error[] = []
    const unreadable: Error[] = []
    const installed: Installed[] = []
    const differing: Comparison[] = []
    const disagreed: string[] = []
    const tail = { settled: 0 }
    const settle = async (): Promise<void> => void tail.settled++
    const tailInDoubt = this.#options.inDoubt === id.slice(0, 2)
    const raft = createRaft(
      { ...raftConfig(id, seedOf(id)), ...this.#options.raft },
      {
        hardState: { term: 0, votedFor: null },
        snapshot: { index: 0, term: 0, clusterTime: 0, wallTime: 0, membership: this.#membership },
        entries: [],
        tailInDoubt,
      },
      { monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() },
    )
    const telemetry = createTelemetry(id)
    const raftNode = new RaftNode(
      raft,
      {
        machine: createMachine(),
        slices: [],
        recoveredIndex: 0,
        wanted: this.#options.wanted?.[id.slice(0, 2)],
      },
      {
        clock,
        runId: `${++this.#starts}`.padEnd(21, '-'),
        telemetry,
        log,
        snapshots: openMemoryStorage().snapshots,
        network: network.of(id),
        settle: tailInDoubt ? settle : undefined,
      },
      {
        entryBytes: MIB,
        queueBytes: 64 * MIB,
        snapshotLogBytes: 64 * MIB,
        voters: 3,
        ...this.#options.limits,
      },
      {
        wantsChanges: () => false,
        applied: () => {},
        leadership: () => {},
        membership: () => {},
        snapshot: () => {},
        space: () => {},
        installed: (one) => installed.push(one),
        differing: (comparison) => differing.push(comparison),
        disagreed: (_, why) => disagreed.push(why),
        stall: () => {},
        unreadableLog: (error) => unreadable.push(error),
        failed: (error) => failures.push(error),
      },
    )
    const db = storeOn(raftNode, clock)
    const node = { id, raftNode, db, log, failures, unreadable, installed, differing, disagreed, tail }
    network.nodes.set(id, node)
    raftNode.start()
    return node
  }

  /** Advances time until a node is leader and reports it; returns the node. */
  async elect(): Promise<HeldMember> {
    for (let tries = 0; tries < 100; tries++) {
      await this.clock.advance(100)
      const leader = this.nodes.find(({ raftNode }) => raftNode.leads && raftNode.hasCaughtUp)
      if (leader !== undefined && this.nodes.filter(({ raftNode }) => raftNode.leads).length === 1)
        return leader
    }
    throw new Error('no node leads')
  }

  followers(leader: HeldMember): HeldMember[] {
    return this.nodes.filter((node) => node !== leader)
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map(({ raftNode }) => raftNode.stop()))
    await this.clock.settle()
  }
}

function seedOf(id: NodeId): number {
  let seed = 7
  for (let at = 0; at < id.length; at++) seed = (Math.imul(seed, 31) + id.charCodeAt(at)) >>> 0
  return seed
}
