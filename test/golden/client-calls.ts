/**
 * A call of every method of the store and the cluster, for the conversation in client.jsonl: the earlier client made
 * them in this order, on an empty node with the plugin `tickets`, and so does the test.
 */
import { RUN_COMMAND } from '../../engine/calls/internal.ts'
import type { Remote } from '../../runtime/index.ts'

const date = new Date('2026-01-31T12:00:00.000Z')
const many = Array.from({ length: 300 }, (_, at) => ({
  key: `many/${String(at).padStart(3, '0')}`,
  value: at,
}))

async function taken(records: AsyncIterable<unknown>): Promise<unknown[]> {
  const all: unknown[] = []
  for await (const record of records) all.push(record)
  return all
}

/** The verbs of plugins, which the command line runs. */
interface Verbs {
  [RUN_COMMAND](name: string, call: object): Promise<unknown>
}

const verb = (db: Remote, name: string, given: object): Promise<unknown> =>
  (db as unknown as Verbs)[RUN_COMMAND](name, { arguments: given, options: {}, signal: undefined })

export const calls: readonly (readonly [name: string, call: (db: Remote) => Promise<unknown>])[] = [
  ['put', (db) => db.put('a', { at: date, bytes: new Uint8Array([1, 2]), id: 1n }, { requestId: 'r1' })],
  ['put with a time to live', (db) => db.put('session', [1, undefined], { ttl: 3600 })],
  ['get', (db) => db.get('a')],
  ['get of an absent key', (db) => db.get('none', { consistency: 'strong' })],
  ['get at a revision', (db) => db.get('a', { minRevision: 1, consistency: 'eventual' })],
  ['getEntry', (db) => db.getEntry('a')],
  ['getEntry of an absent key', (db) => db.getEntry('none')],
  ['ttl', (db) => db.ttl('session')],
  ['ttl of a key that does not expire', (db) => db.ttl('a')],
  ['ttl of an absent key', (db) => db.ttl('none')],
  ['touch', (db) => db.touch('session', 7200)],
  ['increment', (db) => db.increment('count', { by: 2, ttl: 3600 })],
  ['increment by a bigint', (db) => db.increment('big', { by: 2n ** 70n })],
  ['increment of no number', (db) => db.increment('a')],
  ['putIf absent', (db) => db.putIf('lock', 'me', { ifAbsent: true, requestId: 'r2' })],
  ['putIf absent, refused', (db) => db.putIf('lock', 'you', { ifAbsent: true })],
  ['putIf at a revision', (db) => db.putIf('lock', 'you', { ifRevision: 1 })],
  ['putIf expected', (db) => db.putIf('lock', date, { expected: 'me', ttl: 3600 })],
  ['putIf with a condition', (db) => db.putIf('lock', 1, { condition: (value) => value instanceof Date })],
  [
    'putIf with a condition and an id',
    (db) => db.putIf('lock', 2, { condition: () => true, requestId: 'r3' }),
  ],
  [
    'putIf with a condition, retried',
    (db) => db.putIf('lock', 2, { condition: () => false, requestId: 'r3' }),
  ],
  ['putIf with a condition, refused', (db) => db.putIf('lock', 3, { condition: () => false })],
  ['deleteIf expected, refused', (db) => db.deleteIf('lock', { expected: 1 })],
  ['deleteIf with a condition', (db) => db.deleteIf('lock', { condition: (value) => value === 2 })],
  ['deleteIf at a revision', (db) => db.deleteIf('none', { ifRevision: 1 })],
  ['delete', (db) => db.delete('big')],
  ['putMany', (db) => db.putMany([...many, { key: 'timed', value: null, ttl: 3600 }])],
  ['getMany', (db) => db.getMany(['many/000', 'none', 'a'])],
  [
    'touchMany',
    (db) =>
      db.touchMany([
        { key: 'timed', ttl: 7200 },
        { key: 'none', ttl: 1 },
      ]),
  ],
  ['deleteMany', (db) => db.deleteMany(['timed', 'none'])],
  [
    'txn',
    (db) =>
      db.txn(
        {
          compare: [{ key: 'none', revision: 0 }],
          success: [
            { op: 'put', key: 't', value: date, ttl: 3600 },
            { op: 'get', key: 'a' },
            { op: 'increment', key: 'count' },
            { op: 'touch', key: 't', ttl: 7200 },
            { op: 'delete', key: 'session' },
          ],
          failure: [{ op: 'put', key: 'never', value: 1 }],
        },
        { requestId: 'r4' },
      ),
  ],
  [
    'txn that counts what is no number',
    (db) => db.txn({ compare: [], success: [{ op: 'increment', key: 'a' }] }),
  ],
  ['txn that fails its compare', (db) => db.txn({ compare: [{ key: 'a', revision: 0 }], success: [] })],
  [
    'txn with a function',
    (db) =>
      db.txn(async (tx) => {
        const count = await tx.get<number>('count')
        tx.put('copy', count!, { ttl: 3600 })
        tx.delete('t')
        return [count, await tx.increment('count'), await tx.getMany(['a', 'none'])]
      }),
  ],
  ['entries of two pages', (db) => taken(db.entries({ prefix: 'many/' }))],
  [
    'entries that are left',
    async (db) => {
      for await (const { key } of db.entries({ after: 'count', consistency: 'leader' })) return key
      return undefined
    },
  ],
  ['a request id of another call', (db) => db.put('a', 1, { requestId: 'r1' })],
  ['more keys than a call may have', (db) => db.getMany(Array.from({ length: 501 }, () => 'a'))],
  ['status', (db) => db.status()],
  ['cluster.members', (db) => db.cluster.members()],
  ['cluster.status', (db) => db.cluster.status()],
  ['cluster.addMember', (db) => db.cluster.addMember('127.0.0.1:1')],
  ['cluster.addMember of null', (db) => db.cluster.addMember(null as never)],
  ['cluster.removeMember', (db) => db.cluster.removeMember('n9')],
  ['cluster.promote', (db) => db.cluster.promote('n1')],
  ['cluster.demote', (db) => db.cluster.demote('n1')],
  ['cluster.transferLeadership', (db) => db.cluster.transferLeadership('n1')],
  ['cluster.transferLeadership to any', (db) => db.cluster.transferLeadership()],
  ['cluster.transferLeadership to null', (db) => db.cluster.transferLeadership(null as never)],
  ['cluster.snapshot', (db) => db.cluster.snapshot()],
  ['a verb of a plugin', (db) => verb(db, 'tickets issue', { for: 'Ada' })],
  [
    'a verb that gives a stream',
    async (db) => taken((await verb(db, 'tickets list', {})) as AsyncIterable<unknown>),
  ],
  ['cluster.retire', (db) => db.cluster.retire('tickets')],
]
