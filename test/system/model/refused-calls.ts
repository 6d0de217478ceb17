/** Calls that every store refuses. The whole error must be that of `open()`, with its message and details. */
import { type Store, open } from '../../../runtime/index.ts'
import type { Calls } from './draw.ts'
import { rejectedWith } from './expected.ts'
import { CONFIG } from './kinds.ts'
import { DAY, PREFIX } from './model.ts'

type Refused = readonly [code: string, run: (db: Store) => Promise<unknown>]

const key = `${PREFIX}a/1`
const wrong = (value: unknown): never => value as never

const REFUSED: readonly Refused[] = [
  ['INVALID_KEY', (db) => db.put('', 1)],
  ['INVALID_KEY', (db) => db.get('\uD800')],
  ['INVALID_KEY', (db) => db.getMany([key, wrong(1)])],
  ['INVALID_KEY', (db) => db.delete('k'.repeat(1025))],
  ['INVALID_VALUE', (db) => db.put(key, wrong(undefined))],
  ['INVALID_VALUE', (db) => db.putMany([{ key, value: { fn: Math.abs } }])],
  ['INVALID_TTL', (db) => db.put(key, 1, { ttl: -1 })],
  ['INVALID_TTL', (db) => db.touch(key, 0)],
  ['INVALID_TTL', (db) => db.txn(async (tx) => tx.put(key, 1, { ttl: 0 }))],
  ['INVALID_OPTION', (db) => db.get(key, wrong({ consistancy: 'strong' }))],
  ['INVALID_OPTION', (db) => db.put(key, 1, { requestId: '' })],
  ['INVALID_OPTION', (db) => db.putIf(key, 1, wrong({ ifAbsent: true, ifRevision: 1 }))],
  ['INVALID_OPTION', (db) => db.entries({ prefix: wrong(1) }).next()],
  ['INVALID_OPTION', async (db) => db.with({ timeoutMs: 0 })],
  ['INVALID_OPTION', (db) => db.mirror({ prefix: PREFIX, heartbeatMs: 1 })],
  ['BATCH_TOO_LARGE', (db) => db.deleteMany(Array<string>(501).fill(key))],
  ['ABORT_ERR', (db) => db.put(key, 1, { signal: AbortSignal.abort() })],
  ['ABORT_ERR', (db) => db.watch({ signal: AbortSignal.abort() }).next()],
  ['INVALID_ARGUMENT', (db) => db.txn({ success: [wrong({ op: 'append', key })] })],
  ['INVALID_ARGUMENT', (db) => db.query({ where: wrong({ path: 'n', near: 1 }) }).next()],
  ['INVALID_ARGUMENT', (db) => db.count(wrong({ prefix: undefined }))],
  ['INVALID_ARGUMENT', (db) => db.deleteWhere({})],
  ['INVALID_ARGUMENT', (db) => db.watch({ after: -1 }).next()],
  ['INVALID_ARGUMENT', (db) => db.history({ key, limit: 0 })],
  ['INVALID_ARGUMENT', (db) => db.limit('login', { limit: 1, window: DAY, cost: 0.5 })],
  ['INVALID_ARGUMENT', (db) => db.lock('')],
  ['PLUGIN_NOT_ENABLED', (db) => db.backup.list()],
]

async function errorOf(call: Promise<unknown>): Promise<object> {
  try {
    return { resolved: await call }
  } catch (error) {
    const { name, message, details } = error as Record<string, unknown>
    return { ...rejectedWith(error).rejected, name, message, details }
  }
}

const reference = await open({ ...CONFIG, storage: 'memory' })
const errors = await Promise.all(REFUSED.map(([, run]) => errorOf(run(reference))))
await reference.close()

export const REFUSED_CALLS: Calls = {
  'refused calls': () => ({
    run: (db) => Promise.all(REFUSED.map(([, run]) => errorOf(run(db)))),
    expect: () => REFUSED.map(([code], at) => ({ ...errors[at], code, outcome: 'not-applied' })),
    isAlone: true,
  }),
}
