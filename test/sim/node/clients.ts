/**
 * The clients: each makes its calls on some node when they are due, and checks the results against the
 * history. Only calls with a `requestId` and an unknown outcome are repeated.
 */
import { ConcordError } from '../../../core/errors.ts'
import { type Call, held, isOverdue, deadline, readOf, saw, valueOf, wrote } from './call.ts'
import { type Held, textOf } from './history.ts'
import { Violation } from '../raft/invariants.ts'
import { historyChanges } from './history-changes.ts'
import { indexedCalls } from './indexed.ts'
import { type Action, otherWrites } from './other-writes.ts'
import { putSeries } from './put-series.ts'
import type { Operation } from './plan.ts'
import type { Observer } from './observer.ts'
import { attempt, type Member, running, log, type SimulatedCluster } from './cluster.ts'

const REGISTERS = 6
const COUNTERS = 2
const BATCH = 4
const LASTING = 3

export function placeCall(cluster: SimulatedCluster, operation: Operation, number: number): void {
  const nodes = running(cluster)
  if (nodes.length === 0) return
  const member = nodes[operation.pick % nodes.length]!
  const db = member.node!
  // The application is in the process of the node, and is paused with it.
  member.computer.process?.reach(() =>
    begin({ cluster, operation, member, db, floor: cluster.floor, values: [] }, number),
  )
}

function begin(call: Call, number: number): void {
  const { cluster, member, operation } = call
  log(cluster, `${number} ${operation.kind} at ${member.name}`)
  const { process } = member.computer
  owes(cluster, number, member)
  actions[operation.kind](call, number).then(
    () => void cluster.calls.delete(number),
    (error: unknown) => {
      cluster.calls.delete(number)
      // No client receives what a killed process still reports.
      if (member.computer.process === process) refused(call, number, error)
    },
  )
}

function owes({ calls }: SimulatedCluster, number: number, member: Member): void {
  calls.set(number, { member, process: member.computer.process })
}

function refused({ cluster, values }: Call, number: number, error: unknown): void {
  if (error instanceof Violation || !ConcordError.is(error)) {
    attempt(cluster, () => {
      throw error
    })
    return
  }
  log(cluster, `${number} ends: ${error.code}, ${error.outcome}`)
  if (error.outcome === 'unknown') {
    cluster.counters.unknown++
    return
  }
  cluster.counters.refused++
  for (const value of values) attempt(cluster, () => cluster.history.refuse(value))
}

// -------------------------------------------------------------------------------------------------- actions

const actions: Record<Operation['kind'], Action> = {
  ...otherWrites,
  ...indexedCalls,
  put: async (call, number) => {
    const key = `k${call.operation.pick % REGISTERS}`
    const value = valueOf(call, number)
    const { revision } = await call.db.put(key, value, deadline)
    wrote(call, revision, new Map([[key, textOf(value)]]))
  },
  putSeries,
  delete: async (call) => {
    const key = `k${call.operation.pick % REGISTERS}`
    const { deleted, revision } = await call.db.delete(key, deadline)
    if (deleted) wrote(call, revision, new Map([[key, undefined]]))
    else saw(call, new Map([[key, undefined]]))
  },
  putMany: async (call, number) => {
    const value = valueOf(call, number)
    const keys = Array.from({ length: BATCH }, (_, at) => `m${at}`)
    const results = await call.db.putMany(
      keys.map((key) => ({ key, value })),
      deadline,
    )
    wrote(call, results[0]!.revision, new Map(keys.map((key) => [key, textOf(value)])))
  },
  putTtl: async (call, number) => {
    const key = `t${call.operation.pick % LASTING}`
    const value = valueOf(call, number)
    const ttl = 0.2 + (call.operation.pick % 30) / 10
    call.cluster.lives.set(textOf(value), { fromMs: call.cluster.simulation.now, ttlMs: ttl * 1000 })
    const { revision } = await call.db.put(key, value, { ...deadline, ttl })
    wrote(call, revision, new Map([[key, textOf(value)]]))
  },
  get: async (call) => {
    const key = `k${call.operation.pick % REGISTERS}`
    saw(call, new Map([[key, held(await call.db.get(key, readOf(call)))]]))
  },
  getTtl: async (call) => {
    const key = `t${call.operation.pick % LASTING}`
    const found = held(await call.db.get(key, readOf(call)))
    // An expired key is hidden before it is removed, if the leader that was to remove it has gone.
    if (found !== undefined || !isOverdue(call, key)) saw(call, new Map([[key, found]]))
  },
  getMany: async (call) => {
    const keys = [...Array.from({ length: BATCH }, (_, at) => `m${at}`), 'k0', 'k1']
    const values = await call.db.getMany(keys, readOf(call))
    saw(call, new Map(keys.map((key, at) => [key, held(values[at])])))
  },
  entries: async (call) => {
    const seen = new Map<string, Held>(Array.from({ length: REGISTERS }, (_, at) => [`k${at}`, undefined]))
    for await (const { key, value } of call.db.entries({ ...readOf(call), prefix: 'k' }))
      seen.set(key, held(value))
    saw(call, seen)
  },
  cas: async (call, number) => {
    const key = `k${call.operation.pick % REGISTERS}`
    const before = await call.db.getEntry(key, deadline)
    saw(call, new Map([[key, held(before?.value)]]))
    const value = valueOf(call, number)
    const condition = before === undefined ? { ifAbsent: true as const } : { ifRevision: before.revision }
    const result = await call.db.putIf(key, value, { ...deadline, ...condition })
    if (result.ok) wrote(call, result.revision, new Map([[key, textOf(value)]]))
    else {
      attempt(call.cluster, () => call.cluster.history.refuse(textOf(value)))
      saw(call, new Map([[key, held(result.current?.value)]]))
    }
  },
  slice: async (call, number) => {
    const { historyChange } = call.cluster.profile
    if (historyChange !== undefined && number % 2 === 1) return historyChanges[historyChange](call)
    await (call.db.plugin('observer' as never) as Observer).propose(number)
  },
  increment: async (call, number) => increment(call, number, 3),
  txn: async (call, number) => {
    const [one, other] = [
      `k${call.operation.pick % REGISTERS}`,
      `k${(call.operation.pick >>> 8) % REGISTERS}`,
    ]
    const value = valueOf(call, number)
    await call.db.txn(async (tx) => {
      await tx.get(one)
      await tx.get(other)
      tx.put(one, value)
      tx.put(other, value)
    }, deadline)
    const revision = call.cluster.history.revisionOf(textOf(value))
    if (revision === undefined) throw new Violation('an answer is true', `transaction ${number} is nowhere`)
    wrote(call, revision, new Map([one, other].map((key) => [key, textOf(value)])))
  },
}

/** Applied once, however many attempts it takes, each at another node. */
async function increment(call: Call, number: number, tries: number): Promise<void> {
  const { cluster, operation } = call
  const key = `c${operation.pick % COUNTERS}`
  const nodes = running(cluster)
  const asked = nodes[(operation.pick + tries) % Math.max(1, nodes.length)]
  if (asked === undefined) return
  owes(cluster, number, asked)
  try {
    const result = await asked.node!.increment(key, { ...deadline, requestId: `request-${number}` })
    if (!result.ok) throw new Violation('an answer is true', `${key} is no number`)
    wrote(call, result.revision, new Map([[key, String(result.value)]]), tries === 3)
  } catch (error) {
    if (!ConcordError.is(error) || error.outcome !== 'unknown' || tries === 1) throw error
    cluster.counters.retriedOnce++
    await increment(call, number, tries - 1)
  }
}
