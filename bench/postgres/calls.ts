/** Puts and gets beside plain `pg` on the same server: one row for each key, and prepared statements. */
import pg from 'pg'
import type { PostgresServer } from '../../test/support/postgres.ts'
import { cpuPerCall } from '../cpu.ts'
import { interleave } from '../measure.ts'
import { type Peer, PeerSubject, storeAsPeer } from '../peers/peer.ts'
import { compare, versus } from '../ratios.ts'
import { QUICK_KEYS, strings } from '../subject.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'
import { openNode, serverMicros, startServer } from './server.ts'

const VALUE_BYTES = 100
const KEYS = 16_384
const MANY = 64
/** The default of `pg.Pool`. */
const POOL = 10
const UPSERT = 'on conflict (key) do update set value = excluded.value'

export const callsBesidePg: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  const server = await startServer(stack)
  const records = strings(VALUE_BYTES, quick ? QUICK_KEYS : KEYS)
  const concord = await PeerSubject.fill(storeAsPeer(await openNode(stack, server, 'calls')), records)
  const pool = poolOf(stack, server, POOL)
  await pool.query('create table plain (key text primary key, value text not null)')
  const plain = await PeerSubject.fill(plainPeer('pg', pool), records)
  const unpooled = plain.through(plainPeer(`pg, ${MANY} connections`, poolOf(stack, server, MANY)))
  const usage = { cpuMicros: () => Promise.resolve(serverMicros(server)) }
  const results: SuiteResult[] = []
  for (const operation of ['put', 'get'] as const) {
    for (const callers of [1, MANY]) {
      say(`${operation}, ${callers} callers`)
      const id = `on PostgreSQL: ${operation} ${VALUE_BYTES} B, ${callers} callers, fsync`
      const shape = { id, callers, conditions: { durable: 'fsync', valueBytes: VALUE_BYTES } } as const
      const peers = callers === 1 ? [plain] : [plain, unpooled]
      const ours = { ...concord[operation](shape), id }
      const cases = [ours, ...peers.map((peer) => peer[operation](shape))]
      const measured = await interleave(cases, plan)
      const facts: Record<string, number> = {}
      for (const [i, each] of cases.entries()) {
        const calls = Math.ceil((measured[i]!.operationsPerSecond.median * plan.roundMs) / 1000)
        Object.assign(facts, await cpuPerCall(each, Math.max(calls, 4 * callers), usage))
      }
      const comparisons = peers.map(({ name }) => versus(ours, name))
      results.push({ measured, ratios: compare(measured, comparisons), facts })
    }
  }
  for (const subject of [concord, plain]) await subject.verify()
  return merge(results)
}

function poolOf(stack: AsyncDisposableStack, { url }: PostgresServer, max: number): pg.Pool {
  const pool = new pg.Pool({ connectionString: url, max, idleTimeoutMillis: 0 })
  // `end` resolves before the connections have closed, so the server's shutdown may still reach them.
  pool.on('error', () => undefined)
  stack.defer(() => pool.end())
  return pool
}

const plainPeer = (name: string, pool: pg.Pool): Peer => ({
  name,
  put: (key, value) =>
    pool.query({ name: 'put', text: `insert into plain values ($1, $2) ${UPSERT}`, values: [key, value] }),
  putMany: (items) =>
    pool.query(`insert into plain select * from unnest($1::text[], $2::text[]) ${UPSERT}`, [
      items.map(({ key }) => key),
      items.map(({ value }) => value),
    ]),
  async get(key) {
    const text = 'select value from plain where key = $1'
    return (await pool.query<{ value: string }>({ name: 'get', text, values: [key] })).rows[0]?.value
  },
})
