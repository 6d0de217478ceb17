/** The less common write operations. Their changes must reach watches and other nodes like all others. */
import { Violation } from '../raft/invariants.ts'
import { type Call, held, deadline, saw, valueOf, wrote } from './call.ts'
import { type Held, textOf } from './history.ts'

export type Action = (call: Call, number: number) => Promise<void>

const REGISTERS = 6
const BATCH = 4
/** Keys whose TTL is changed repeatedly, so that their expiry is not predictable. */
const TOUCHED = ['u0', 'u1', 'u2']

const registerOf = ({ operation }: Call): string => `k${operation.pick % REGISTERS}`
const touchedOf = ({ operation }: Call): string => TOUCHED[operation.pick % TOUCHED.length]!
/** In seconds, from 0.2 to 3.2. */
const ttlOf = ({ operation }: Call): number => 0.2 + ((operation.pick >>> 8) % 30) / 10

export const otherWrites = {
  putTouched: async (call, number) => {
    const value = valueOf(call, number)
    call.cluster.lives.set(textOf(value), { fromMs: call.cluster.simulation.now, ttlMs: 0 })
    const items = TOUCHED.map((key) => ({ key, value, ttl: ttlOf(call) }))
    const [result] = await call.db.putMany(items, deadline)
    wrote(call, result!.revision, new Map(TOUCHED.map((key) => [key, textOf(value)])))
  },
  touch: async (call) => {
    const key = touchedOf(call)
    const { touched, revision } = await call.db.touch(key, ttlOf(call), deadline)
    if (touched) changed(call, revision, 'touch', [key])
    else saw(call, new Map([[key, undefined]]))
  },
  touchMany: async (call) => {
    const results = await call.db.touchMany(
      TOUCHED.map((key) => ({ key, ttl: ttlOf(call) })),
      deadline,
    )
    const touched = TOUCHED.filter((_, at) => results[at]!.touched)
    const revision = results.find((result) => result.touched)?.revision
    if (revision !== undefined) changed(call, revision, 'touch', touched)
  },
  deleteMany: async (call) => {
    const keys = Array.from({ length: BATCH }, (_, at) => `m${at}`)
    const results = await call.db.deleteMany(keys, deadline)
    const deleted = keys.filter((_, at) => results[at]!.deleted)
    const revision = results.find((result) => result.deleted)?.revision
    if (revision !== undefined) changed(call, revision, 'delete', deleted)
    else saw(call, new Map(keys.map((key) => [key, undefined])))
  },
  deleteIf: async (call) => {
    const key = registerOf(call)
    const before = await call.db.getEntry(key, deadline)
    saw(call, new Map([[key, held(before?.value)]]))
    if (before === undefined) return
    const result = await call.db.deleteIf(key, { ...deadline, ifRevision: before.revision })
    if (result.ok) changed(call, result.revision, 'delete', [key])
    else saw(call, new Map([[key, held(result.current?.value)]]))
  },
  txnData: async (call, number) => {
    const key = registerOf(call)
    const value = valueOf(call, number)
    const { succeeded, revision } = await call.db.txn(
      {
        compare: [{ key: 'm0', revision: 0 }],
        success: [
          { op: 'put', key, value },
          { op: 'put', key: 'm0', value },
        ],
        failure: [
          { op: 'delete', key: 'm0' },
          { op: 'put', key, value },
          { op: 'delete', key: 'm1' },
        ],
      },
      deadline,
    )
    const written: [string, Held][] = [
      [key, textOf(value)],
      ['m0', succeeded ? textOf(value) : undefined],
    ]
    wrote(call, revision, new Map(written))
  },
} satisfies Record<string, Action>

/** A write was acknowledged: these keys were changed together, with this type of change. */
function changed(call: Call, revision: number, type: string, keys: readonly string[]): void {
  wrote(call, revision, new Map())
  const found = call.cluster.history.changesAt(revision).filter((change) => change.type === type)
  if (found.length === keys.length && found.every(({ key }, at) => key === keys[at])) return
  const told = found.map(({ key }) => key).join(', ') || 'nothing'
  throw new Violation('an answer is true', `${type} of ${keys.join(', ')} at ${revision}: ${told}`)
}
