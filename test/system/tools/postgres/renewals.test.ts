// The renewal of a lock passes the writes that wait for the database. A release does not.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { after, test } from 'node:test'
import { open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres()
after(() => server.close())

test('renewals pass an import together, and a release stays behind it', async (t) => {
  const db = await open({
    storage: { postgres: { url: server.url } },
    timeoutMs: 120_000,
    log: { level: 'silent' },
    plugins: { coordination: true },
  })
  atEnd(t, () => db.close())
  const enqueue = async (_: unknown, at: number) => {
    const ticket = { name: `lock-${at}`, id: 'holder', ttl: 600 }
    return { ...ticket, fencingToken: (await db.locks.enqueue(ticket)).token }
  }
  const tickets = await Promise.all(Array.from({ length: 20 }, enqueue))
  const value = randomBytes(100_000)
  const revisions: number[] = []
  const put = async (): Promise<number> => revisions.push((await db.put('row', value)).revision)
  const puts = Array.from({ length: 100 }, put)
  await Promise.all(tickets.map((ticket) => db.locks.renew(ticket)))
  assert.ok(revisions.length < 50, `${revisions.length} writes came before the renewals`)
  await db.locks.release({ name: 'lock-0', id: 'holder' })
  assert.equal((await db.getEntry('row'))!.revision, (await Promise.all(puts), revisions.at(-1)))
})
