/**
 * Tickets, with which a page that cannot send a token opens a watch, and opens it again after every break.
 */
import assert from 'node:assert/strict'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { pino } from 'pino'
import type { PluginSpace } from '../../../engine/plugin.ts'
import { Tickets } from '../../../plugins/event-stream/http/tickets.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { api, apiOf } from '../../support/http-api.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { ManualClock } from '../../support/clock.ts'
import { EventSourceClient } from './event-source.ts'

async function start(t: TestContext, dir: string): Promise<Concord> {
  const plugins = { http: { port: 0 }, auth: true, 'event-stream': true } as const
  const db = await open({ storage: { dir: `${dir}/data` }, log: { level: 'silent' }, plugins })
  atEnd(t, () => db.close())
  return db
}

async function ticketOf(db: Concord, token: string): Promise<string> {
  const { status, body, text } = await apiOf(db).call('POST', '/api/v1/watch/tickets', {
    headers: { authorization: `Bearer ${token}` },
  })
  assert.equal(status, 200, text)
  assert.equal(body.data.expiresIn, 30)
  return body.data.ticket
}

const refusal = (source: EventSourceClient): string =>
  (source.named('refused')[0] as { readonly message: string }).message

test('a ticket reopens only its first stream, across restarts', async (t) => {
  const dir = await temporary(t)
  let db = await start(t, dir)
  const { token } = await db.plugin('auth').bootstrap()
  const reader = await db
    .plugin('auth')
    .createToken({ name: 'r', grants: [{ prefix: 'app/', permissions: ['read'] }] })
  const ticket = await ticketOf(db, reader.token)
  assert.ok(!ticket.includes(reader.token.slice(-20)))
  const urlOf = (of: string, query = 'prefix=app/'): string =>
    `${db.plugin('http').url}/api/v1/watch?${query}&ticket=${of}`

  const source = new EventSourceClient(t, urlOf(ticket))
  await until('a message arrives', () => source.messages.length > 0)
  source.breakConnection()
  await until('the source reconnects', () => source.connections.length > 1)
  await db.with({ token }).put('app/a', 1)
  await until('a key arrives', () => source.keys.length === 1)
  assert.deepEqual(
    source.connections.map(({ status }) => status),
    [200, 200],
  )

  for (const added of ['glob=app/*a', 'regex=a', 'key=app/a', 'keys=app/a']) {
    const changed = new EventSourceClient(t, urlOf(ticket, `prefix=app/&${added}`))
    await until('the other selection is refused', () => changed.named('refused').length > 0)
    assert.match(refusal(changed), /another selection/)
  }
  const other = new EventSourceClient(t, urlOf(ticket, 'prefix=app/secret/'))
  await until('the source is closed', () => other.isClosed)
  assert.match(refusal(other), /it can only reopen its first stream/)

  await db.close()
  db = await start(t, dir)
  const again = new EventSourceClient(t, urlOf(ticket), source.lastEventId)
  await until('a message arrives', () => again.messages.length > 0)
  await db.with({ token }).put('app/b', 1)
  await until('a key arrives', () => again.keys.length === 1)

  // The revocation of the token ends the open stream, and the ticket for new ones.
  await db.plugin('auth').revokeToken(reader.id)
  await db.with({ token }).put('app/c', 1)
  await until('the source is closed', () => again.isClosed)
  assert.deepEqual([again.keys.length, again.named('refused').length], [1, 1])
})

test('a ticket has the permissions of its token, and an invalid one is refused', async (t) => {
  const db = await start(t, await temporary(t))
  const { token } = await db.plugin('auth').bootstrap()
  const reader = await db
    .plugin('auth')
    .createToken({ name: 'r', grants: [{ prefix: 'app/', permissions: ['read'] }] })
  const { call } = apiOf(db)
  const status = async (query: string): Promise<number> =>
    (await call('GET', `/api/v1/watch?wait=1ms&${query}`)).status
  assert.equal(await status(`ticket=${await ticketOf(db, reader.token)}`), 403)
  assert.equal(await status(`prefix=app/&ticket=${await ticketOf(db, reader.token)}`), 200)
  const ticket = await ticketOf(db, token)
  const forged = ticket.slice(0, -10) + ticket.slice(-10).split('').toReversed().join('')
  for (const wrong of [forged, ticket.slice(1), 'x', token])
    assert.equal(await status(`ticket=${wrong}`), 403)
  assert.equal(await status(`ticket=${ticket}`), 200)
  assert.equal((await call('POST', '/api/v1/watch/tickets')).status, 401)
  // A ticket is valid only for watches.
  assert.equal((await call('GET', '/api/v1/kv/app%2Fa', { headers: { 'x-api-key': ticket } })).status, 401)
})

test('the stream limit applies to each ticket separately', async (t) => {
  const { db, url } = await api(t, { streams: 1 }, { plugins: { auth: true, 'event-stream': true } })
  const { token } = await db.plugin('auth').bootstrap()
  const pageOf = (ticket: string): EventSourceClient =>
    new EventSourceClient(t, `${url}/api/v1/watch?ticket=${ticket}`)
  const [one, other] = [await ticketOf(db, token), await ticketOf(db, token)]
  const pages = [pageOf(one), pageOf(other)]
  await until('all streams are open', () => pages.every(({ marks }) => marks.length > 0))
  const again = pageOf(one)
  await until('the source is turned away', () => again.named('bye').length > 0)
  assert.equal((again.named('bye')[0] as { readonly code: string }).code, 'RATE_LIMITED')
})

test('an open stream renews its ticket hourly for three days', async () => {
  const clock = new ManualClock()
  const ttls: unknown[] = []
  let value: unknown
  const space = {
    put: async (_key: string, given: unknown) => void (value = given),
    getEntry: async () => ({ value, revision: 1, ttl: 30 }),
    txn: async ({ success: [{ ttl }] }: { success: [{ ttl: number }] }) => {
      ttls.push(ttl)
      return { succeeded: true }
    },
    local: { scan: () => [], revision: () => 1 },
  } as unknown as PluginSpace
  const tickets = new Tickets(space, clock)
  const { ticket } = await tickets.issue('sk_one')
  const { renewIfDue } = await tickets.admit(ticket, 'all')
  for (let minutes = 0; minutes < 150; minutes++) {
    renewIfDue()
    clock.nowMs += 60_000
  }
  assert.deepEqual(ttls, [259_200, 259_200, 259_200], 'at its first stream, and after each hour')
})

test('tickets are limited per token', async () => {
  let kept = 65_534
  let counted = 0
  const space = {
    put: async () => void kept++,
    local: {
      *scan({ limit }: { limit: number }) {
        counted++
        for (let i = 0; i < Math.min(kept, limit); i++) yield {}
      },
    },
  } as unknown as PluginSpace
  const tickets = new Tickets(space, new ManualClock())
  await tickets.issue('sk_one')
  await tickets.issue('sk_one')
  assert.equal(counted, 1, 'they are not counted for each')
  await assert.rejects(tickets.issue('sk_one'), /^ConcordError: the token has 65536 tickets/)
  // The tickets of other tokens are counted separately.
  kept = 0
  await tickets.issue('sk_other')
})

test('tickets and tokens never reach logs or files', async (t) => {
  const dir = await temporary(t)
  let log = ''
  const db = await open({
    storage: { dir: `${dir}/data` },
    log: { logger: pino({ level: 'trace' }, { write: (line: string) => void (log += line) }) },
    plugins: { http: { port: 0 }, auth: true, 'event-stream': true },
  })
  atEnd(t, () => db.close())
  const { token } = await db.plugin('auth').bootstrap()
  const ticket = await ticketOf(db, token)
  const url = `${db.plugin('http').url}/api/v1/watch?ticket=${ticket}`
  const source = new EventSourceClient(t, url)
  const wrong = new EventSourceClient(t, `${url}&prefix=other`)
  await until('one source is open and the other closed', () => source.marks.length > 0 && wrong.isClosed)
  await db.close()
  const secret = ticket.split('.')[2]!
  const files = await readdir(`${dir}/data`, { recursive: true, withFileTypes: true })
  const texts = await Promise.all(
    files.filter((file) => file.isFile()).map((file) => readFile(join(file.parentPath, file.name), 'latin1')),
  )
  assert.ok(texts.some((text) => text.includes(ticket.split('.')[1]!)))
  for (const text of [log, ...texts, JSON.stringify(wrong.messages)])
    for (const hidden of [secret, token]) assert.ok(!text.includes(hidden))
})
