/** A node with a test clock, and with a log whose writes a test can hold back, fail or release. */
import { OrderWarnings } from '../../../engine/plugin-host/operations/order-warnings.ts'
import { OperationCalls } from '../../../engine/plugin-host/operations/operation-calls.ts'
import { CallEvents } from '../../../engine/calls/store/call-events.ts'
import { createTelemetry } from '../../../core/telemetry.ts'
import { AccessMonitor } from '../../../engine/calls/access/access-monitor.ts'
import { Admission } from '../../../engine/calls/access/admission.ts'
import { WriteState } from '../../../engine/calls/backend.ts'
import { KeyLocks } from '../../../engine/calls/order/key-locks.ts'
import { createHooks } from '../../../core/hooks/hooks.ts'
import { ReadBudget } from '../../../engine/node/read-budget.ts'
import { Kv } from '../../../engine/calls/store/kv.ts'
import { createBudget, createMachine } from '../../../core/machine/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import { RaftNode } from '../../../engine/raft-driver/node.ts'
import type { NodeLimits, NodePorts } from '../../../engine/node/node-state.ts'
import { noPeers } from '../../../engine/node/network.ts'
import type {
  LogBatch,
  LogRoom,
  LogStore,
  RecoveredLog,
  SnapshotStore,
  SnapshotWriter,
} from '../../../engine/ports.ts'
import { createRaft } from '../../../core/raft/index.ts'
import type { Entry, NodeId, RaftConfig, SnapshotMeta } from '../../../core/raft/index.ts'
import { HeldClock } from '../clock.ts'

/** The data of an entry is only lent to the disk and the network. */
export const copyOfEntry = (entry: Entry): Entry => ({ ...entry, data: Buffer.from(entry.data) })

/** Appends wait while `held` is set; `letGo` releases all of them. */
export class HeldLog implements LogStore {
  held = false
  /** The space for commands that `hasRoom` and `room` report. */
  roomBytes = Infinity
  /** The largest entry that `room` reports. A batch larger than `volumeBytes` is refused. */
  entryBytes = Infinity
  volumeBytes = Infinity
  isOutOfFiles = false
  earlySnapshotBytes = Infinity
  failure: Error | undefined
  /** Breaks the store while no call is under way. */
  breakDown!: (error: Error) => void
  readonly failed = new Promise<Error>((resolve) => (this.breakDown = resolve))
  readonly batches: LogBatch[] = []
  /** Calls of `readEntries`, and the error that they end with. */
  reads = 0
  readFailure: Error | undefined
  #waiting: (() => void)[] = []

  async recover(): Promise<RecoveredLog> {
    return this.read()
  }

  /** What a restart reads; a cluster of one never truncates. */
  read(): RecoveredLog {
    const hardStates = this.batches.flatMap(({ hardState }) => (hardState === undefined ? [] : [hardState]))
    return {
      hardState: hardStates.at(-1) ?? { term: 0, votedFor: null },
      entries: this.batches.flatMap(({ entries }) => entries),
      cleanStop: false,
    }
  }

  async append(batch: LogBatch): Promise<void> {
    if (this.held) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    if (this.failure !== undefined) throw this.failure
    if (batch.entries.reduce((sum, { data }) => sum + data.length, 0) > this.volumeBytes) {
      // Like a disk that another process has filled: the log learns its limit by the first failure.
      this.entryBytes = this.volumeBytes
      throw new ConcordError('STORAGE_FULL', 'no space')
    }
    this.batches.push({ ...batch, entries: batch.entries.map(copyOfEntry) })
  }

  async readEntries(from: number, through: number): Promise<readonly Entry[]> {
    this.reads++
    if (this.readFailure !== undefined) throw this.readFailure
    const newest = new Map(this.read().entries.map((entry) => [entry.index, entry]))
    return Array.from({ length: through - from + 1 }, (_, at) => newest.get(from + at)!)
  }

  hasSpace(bytes: number): void {
    this.volumeBytes = bytes
    if (bytes === Infinity) this.entryBytes = bytes
  }

  letGo(): void {
    this.held = false
    for (const go of this.#waiting.splice(0)) go()
  }

  hasRoom(bytes: number): boolean {
    return bytes <= this.roomBytes
  }

  room(): LogRoom {
    return { commandBytes: this.roomBytes, entryBytes: this.entryBytes }
  }

  async compact(): Promise<void> {}
  async reset(): Promise<void> {}
  async close(): Promise<void> {}
}

/** Takes snapshots. The step that `held` names waits, or fails; the newest complete snapshot is kept. */
export class HeldSnapshots implements SnapshotStore {
  held: 'create' | 'write' | undefined
  failure: Error | undefined
  abortFailure: Error | undefined
  tried = 0
  taken: { readonly meta: SnapshotMeta; readonly chunks: readonly Uint8Array[] } | undefined
  #waiting: (() => void)[] = []

  async create(meta: SnapshotMeta): Promise<SnapshotWriter> {
    this.tried++
    await this.#step('create')
    const chunks: Uint8Array[] = []
    return {
      write: async (chunk) => {
        await this.#step('write')
        chunks.push(Uint8Array.from(chunk))
      },
      commit: async () => {
        this.taken = { meta, chunks }
      },
      abort: async () => {
        if (this.abortFailure !== undefined) throw this.abortFailure
      },
    }
  }

  async #step(step: 'create' | 'write'): Promise<void> {
    if (this.held === step) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    if (this.failure !== undefined) throw this.failure
  }

  letGo(): void {
    this.held = undefined
    for (const go of this.#waiting.splice(0)) go()
  }

  async latest(): Promise<undefined> {}
  async prune(): Promise<void> {}
  async close(): Promise<void> {}
}

const MIB = 1024 * 1024

export interface Held {
  readonly clock: HeldClock
  readonly log: HeldLog
  readonly snapshots: HeldSnapshots
  readonly raftNode: RaftNode
  readonly db: Kv
  readonly failures: Error[]
  readonly stalls: number[]
  /** One value for each change: whether the volume is full. */
  readonly spaces: boolean[]
}

/**
 * A cluster of `voters` nodes, of which only the first one runs here: with more than one it never has a
 * leader. With the log of a stopped node, it continues from there.
 */
export async function heldNode(
  limits: Partial<NodeLimits> = {},
  voters = 1,
  clock = new HeldClock(),
  log = new HeldLog(),
  changeLog?: NodePorts['changeLog'],
): Promise<Held> {
  const { hardState, entries } = log.read()
  const snapshots = new HeldSnapshots()
  const ids = Array.from({ length: voters }, (_, n) => `n${n + 1}/x`)
  const members = Object.fromEntries(
    ids.map((id) => [id, { name: id.slice(0, 2), incarnation: 'x', address: '' }]),
  )
  const membership = { voters: ids, outgoing: [], learners: [], members, removed: [] }
  const raft = createRaft(
    raftConfig(ids[0]!, 1),
    {
      hardState,
      snapshot: { index: 0, term: 0, clusterTime: 0, wallTime: 0, membership },
      entries,
    },
    { monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() },
  )
  const failures: Error[] = []
  const stalls: number[] = []
  const spaces: boolean[] = []
  const raftNode = new RaftNode(
    raft,
    { machine: createMachine(), slices: [], recoveredIndex: entries.length },
    {
      clock,
      runId: 'the-only-run',
      telemetry: createTelemetry('n1'),
      log,
      snapshots,
      changeLog,
      network: noPeers,
    },
    { entryBytes: MIB, queueBytes: 64 * MIB, snapshotLogBytes: 64 * MIB, voters: 1, ...limits },
    {
      wantsChanges: () => false,
      applied: () => {},
      leadership: () => {},
      membership: () => {},
      snapshot: () => {},
      space: (isFull) => spaces.push(isFull),
      installed: () => {},
      differing: () => {},
      disagreed: () => {},
      stall: (durationMs) => stalls.push(durationMs),
      failed: (error) => failures.push(error),
    },
  )
  const db = storeOn(raftNode, clock)
  raftNode.start()
  await clock.settle()
  return { clock, log, snapshots, raftNode, db, failures, stalls, spaces }
}

export function raftConfig(id: NodeId, seed: number): RaftConfig {
  return {
    id,
    electionTimeoutMs: 1000,
    heartbeatMs: 50,
    leaseMs: 150,
    driftMs: 15,
    maxMessageBytes: MIB,
    inflightBytes: 4 * MIB,
    maxPersistBytes: 4 * MIB,
    maxReadyBytes: MIB,
    retainBytes: 16 * MIB,
    seed,
  }
}

/** The store on a node, without plugins. */
export function storeOn(raftNode: RaftNode, clock: HeldClock): Kv {
  const hooks = createHooks({ nowMs: () => 0, failed: () => {}, slow: () => {} })
  hooks.seal()
  const events = new CallEvents(createTelemetry('n1'), () => clock.nowMs)
  const admission = new Admission({ hooks: hooks.hooks, machine: () => raftNode.machine })
  return new Kv({
    log: raftNode,
    clock,
    admission,
    writeState: new WriteState(64 * MIB),
    monitor: new AccessMonitor(clock, admission),
    rules: { nowMs: () => clock.nowMs, timeoutMs: 5000, consistency: 'leader', pluginOptions: new Map() },
    events,
    operations: new OperationCalls(
      new Map(),
      events,
      clock,
      new ReadBudget(clock, () => MIB),
      new OrderWarnings({ warn() {} }),
    ),
    iterators: createBudget(MIB),
    keyLocks: new KeyLocks(clock),
    refusal: () => undefined,
    leave: () => Promise.reject(new Error('not used')),
    status: () => {
      throw new Error('not used')
    },
  })
}
