/**
 * Offers a steady load at every member, and records how each call ends. Calls begin on time, whatever has become of
 * the earlier ones, as the requests of a web application do. Their results are checked like those of all other calls.
 */
import { ConcordError } from '../../../../core/errors.ts'
import { type Call, held, saw, wrote } from '../call.ts'
import { attempt, fail, log, type Member, type SimulatedCluster } from '../cluster.ts'
import { BURST_MS, LARGE_EVERY_MS, type Load } from './load-plan.ts'

/** The default deadline of a call. */
export const TIMEOUT_MS = 5000
export const LOAD_PREFIX = 'load/'
/** The puts reuse so few keys that the data stays small. */
const KEYS = 8

export interface LoadCall {
  readonly kind: 'put' | 'get'
  readonly member: Member
  /** When the load offered the call. */
  readonly beganMs: number
  /** When the node got the call, which starts its timeout. Undefined while the call waits for a busy event loop. */
  calledMs?: number
  /** Undefined while the call is pending. */
  end?: { readonly atMs: number; readonly errorCode: string | undefined }
}

export class OfferedLoad {
  readonly calls: LoadCall[] = []
  /** The puts that have succeeded, in the order of their answers. */
  readonly acknowledged: { readonly revision: number; readonly atMs: number }[] = []
  readonly #cluster: SimulatedCluster
  #isOffering = true

  constructor(cluster: SimulatedCluster, { putsPerSecond, putBytes, largeBytes, burstFactor }: Load) {
    this.#cluster = cluster
    const { simulation, members } = cluster
    const burstEndMs = simulation.now + BURST_MS
    this.#every(1000 / putsPerSecond, (turn) => {
      const member = members[turn % members.length]!
      const key = `${LOAD_PREFIX}${turn % KEYS}`
      this.#put(member, key, simulation.now < burstEndMs ? putBytes * burstFactor : putBytes)
      this.#get(member, key)
    })
    if (largeBytes === 0) return
    this.#every(LARGE_EVERY_MS, (turn) =>
      this.#put(members[turn % members.length]!, `${LOAD_PREFIX}large`, largeBytes),
    )
  }

  stop(): void {
    this.#isOffering = false
  }

  #every(periodMs: number, offer: (turn: number) => void, turn = 0): void {
    if (!this.#isOffering) return
    offer(turn)
    this.#cluster.simulation.after(periodMs, () => this.#every(periodMs, offer, turn + 1))
  }

  #put(member: Member, key: string, bytes: number): void {
    const { history, simulation } = this.#cluster
    const value = `load ${this.calls.length} `.padEnd(bytes, '.')
    history.expectOnce(value)
    this.#begin('put', member, async (call) => {
      call.values.push(value)
      const { revision } = await call.db.put(key, value, { timeoutMs: TIMEOUT_MS })
      wrote(call, revision, new Map([[key, value]]))
      this.acknowledged.push({ revision, atMs: simulation.now })
    })
  }

  #get(member: Member, key: string): void {
    this.#begin('get', member, async (call) => {
      saw(call, new Map([[key, held(await call.db.get(key, { timeoutMs: TIMEOUT_MS }))]]))
    })
  }

  /** The application is in the process of the node, so the call waits for that event loop. */
  #begin(kind: LoadCall['kind'], member: Member, make: (call: Call) => Promise<void>): void {
    const cluster = this.#cluster
    const { simulation } = cluster
    const record: LoadCall = { kind, member, beganMs: simulation.now }
    this.calls.push(record)
    const operation = { at: simulation.now, kind, pick: 0, consistency: 'leader' } as const
    const call: Call = { cluster, operation, member, db: member.node!, floor: cluster.floor, values: [] }
    const onError = (error: unknown): void => {
      if (!ConcordError.is(error)) return fail(cluster, error)
      record.end = { atMs: simulation.now, errorCode: error.code }
      cluster.counters.callsFailed++
      log(cluster, `a ${kind} of the load at ${member.name} ends: ${error.code}, ${error.outcome}`)
      if (error.outcome === 'unknown') return
      for (const value of call.values) attempt(cluster, () => cluster.history.refuse(value))
    }
    member.computer.process!.reach(() => {
      record.calledMs = simulation.now
      make(call).then(() => (record.end = { atMs: simulation.now, errorCode: undefined }), onError)
    })
  }
}

export const hasSucceeded = ({ end }: LoadCall): boolean => end !== undefined && end.errorCode === undefined
