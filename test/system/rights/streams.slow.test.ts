// Open streams of every kind end on every surface when their caller loses its permissions. during-the-call.slow.test.ts has
// the time limit, on the simulated clock.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { text as textOf } from 'node:stream/consumers'
import { test } from 'node:test'
import { answer, ConcordError, definePlugin, operation, type Store } from '../../../engine/plugin.ts'
import { callPlugin } from '../../../engine/calls/store/store-methods.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { configWith, fill, LOSSES, MemoryPlace, openSurfaces } from './fixture.ts'
import { calls, outcomeOf, recordsOf } from './operations.ts'

/** More than a client and its node together read ahead. */
const RECORDS = 1200

let openSources = 0
let uploads = 0

/** Has one record, and then none for ever. */
function idleSource(): AsyncIterable<string> {
  const records = ['"first"\n']
  openSources++
  return {
    [Symbol.asyncIterator]: () => ({
      next: () => (records.length > 0 ? Promise.resolve({ value: records.pop()! }) : new Promise(() => {})),
      return: async () => {
        openSources--
        return { done: true, value: undefined }
      },
    }),
  }
}

const blocked = new Set<unknown>()

const idle = definePlugin({
  name: 'idle',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    idleAdmin: operation({
      summary: 'waits',
      access: [{ permission: 'admin' }],
      effect: 'read',
      stream: true,
      run: idleSource,
    }),
    idleStore: operation({
      summary: 'waits after a scan',
      access: 'store',
      effect: 'read',
      stream: true,
      run: async (call) => {
        await call.scan({ prefix: 'app/' }, () => undefined).opened()
        return idleSource()
      },
    }),
  },
  commands: [{ name: 'idle wait', summary: 'waits', run: idleSource }],
  setup(ctx) {
    const responses = {
      200: { description: 'Lines.', streams: ['text/event-stream', 'application/x-ndjson'] },
    }
    const route = { path: '/idle', tag: 'Idle', summary: 'Waits', permission: 'admin', responses } as const
    ctx.routes.add({
      ...route,
      method: 'GET',
      handle: () => answer({ raw: { type: 'application/x-ndjson', body: idleSource() } }),
    })
    ctx.routes.add({
      ...route,
      method: 'PUT',
      responses: { 200: { description: 'The body has ended.' } },
      hasStream: true,
      handle: async ({ stream }) => {
        uploads++
        await recordsOf(stream!)
      },
    })
    ctx.hooks.authorize.tap(({ options }) => {
      if (blocked.has(options.token)) throw new ConcordError('FORBIDDEN', 'blocked by a plugin')
    })
  },
})

/** Reads the rest of an open stream, and resolves with the code of its error, or `done`. */
type Rest = () => Promise<string>

async function opened(stream: unknown): Promise<Rest> {
  const records = (stream as AsyncIterable<unknown>)[Symbol.asyncIterator]()
  assert.equal((await records.next()).done ?? false, false)
  return () => outcomeOf(recordsOf({ [Symbol.asyncIterator]: () => records }))
}

const codeIn = (text: string): string => /"code":"(\w+)"/.exec(text)?.[1] ?? 'done'

test('open streams', async (t) => {
  const place = new MemoryPlace()
  const config = { ...configWith(place, { http: { port: 0 }, idle: true } as never), use: [idle] }
  const { db, url, stores, close } = await openSurfaces(await temporary(t), config)
  atEnd(t, close)
  const fixture = await fill(db, 2 * RECORDS)
  await Promise.all(Array.from({ length: RECORDS }, () => db.audit.log({ operation: 'login' })))
  const stall = Promise.withResolvers<void>()
  place.stall = stall.promise
  atEnd(t, async () => stall.resolve())

  // The example of `locks.wait` ends by itself. Here its lost ticket is the first record, and a second one keeps waiting.
  await db.locks.enqueue({ name: 'app/held', id: 'holder', ttl: 3600 })
  await db.locks.enqueue({ name: 'app/held', id: 'waiter', ttl: 3600 })
  const fencingToken = (await db.getEntry('locks/app/held/waiter'))!.createRevision
  const tickets = { keys: ['locks/app/held/gone', 'locks/app/held/waiter'], fencingTokens: [1, fencingToken] }

  const ofStore = async (store: Store): Promise<[string, Rest][]> => {
    const streams: [string, unknown][] = [
      ...calls
        .filter(({ isStream, title }) => isStream && title !== 'locks.wait')
        .map((call): [string, unknown] => [call.title, call.start(store, fixture)]),
      ['locks.wait', store.locks.wait(tickets)],
      ...['idleAdmin', 'idleStore'].map((name): [string, unknown] => [name, callPlugin(store, name, {})]),
    ]
    return Promise.all(streams.map(async ([name, stream]) => [name, await opened(stream)]))
  }

  const ofHttp = async (token: string, code: string): Promise<[string, Rest][]> => {
    const get = (path: string, accept = '*/*'): Promise<Response> =>
      fetch(`${url}/api/v1/${path}`, { headers: { authorization: `Bearer ${token}`, accept } })
    const lines = async (path: string, accept?: string): Promise<[string, Rest]> => {
      const response = await get(path, accept)
      assert.equal(response.status, 200)
      return [`${path} ${accept ?? ''}`, async () => codeIn(await response.text())]
    }
    const watches = (): number => db.plugin('event-stream').stats().byPrefix[`poll/${token.slice(-8)}`] ?? 0
    const poll = get(`watch?prefix=poll/${token.slice(-8)}&wait=60s`)
    await until('the long poll waits', watches)
    const begun = uploads
    const upload = request(`${url}/api/v1/idle`, {
      method: 'PUT',
      headers: { authorization: `Bearer ${token}` },
    })
    const uploaded = once(upload, 'response').then(([response]) => textOf(response as IncomingMessage))
    upload.write('a part')
    await until('the upload has begun', () => uploads > begun)
    const download = await get(`backups/${fixture.backup}`)
    assert.equal(download.status, 200)
    return [
      await lines('watch?prefix=app/'),
      await lines('watch?prefix=app/', 'text/event-stream'),
      await lines('idle'),
      await lines('idle-admin'),
      ['upload', () => uploaded.then(codeIn).finally(() => upload.destroy())],
      ['long poll', async () => codeIn(await (await poll).text())],
      // A file has no place for an error: the connection is closed before its end.
      [
        'download',
        () =>
          download.arrayBuffer().then(
            () => 'done',
            () => code,
          ),
      ],
    ]
  }

  const ofVerbs = async (token: string): Promise<[string, Rest][]> => {
    const node = (db as OpenNode)[CONTROL].forClients
    const abort = new AbortController()
    atEnd(t, async () => abort.abort())
    const call = { store: node.with({ token }), token, arguments: {}, signal: abort.signal }
    return [
      ['idle wait', await opened(await node.runCommand('idle wait', { ...call, options: {} }))],
      [
        'audit tail',
        await opened(await node.runCommand('audit tail', { ...call, options: { follow: true, limit: 1 } })),
      ],
    ]
  }

  const byPlugin = {
    name: 'blocked by another plugin',
    code: 'FORBIDDEN',
    async issue() {
      const { token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
      return { token, lose: async () => blocked.add(token) }
    },
  }
  // A TTL could end before the streams are open; the end of an overlap takes the same path.
  const losses = [
    ...LOSSES.filter(({ name }) => ['revoked', 'past its overlap', 'without its role'].includes(name)),
    byPlugin,
  ]

  for (const loss of losses) {
    await t.test(`end when their token is ${loss.name}`, async () => {
      const { token, lose } = await loss.issue(db, 0.05)
      const all: Record<string, [string, Rest][]> = {
        HTTP: await ofHttp(token, loss.code),
        verbs: await ofVerbs(token),
      }
      for (const [surface, store] of Object.entries(stores))
        all[surface] = await ofStore(store.with({ token }))
      await lose()
      await until('the idle sources are closed', () => openSources === 0)
      const wrong: string[] = []
      for (const [surface, streams] of Object.entries(all)) {
        for (const [name, rest] of streams) {
          const outcome = await rest()
          if (outcome !== loss.code) wrong.push(`${name} on ${surface}: ${outcome}`)
        }
      }
      assert.deepEqual(wrong, [])
    })
  }
})
