/** The adapters on a client whose connection is cut while a write is in flight. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, type Socket, connect as dial, createServer } from 'node:net'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { type SessionStoreOptions, sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { keyv5Store } from '../../../runtime/adapters/keyv.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'

type Lost = 'requests' | 'answers'

/** A node, and a client of it behind a proxy. */
async function setUp(t: TestContext, options: { readonly lazy?: boolean } = {}) {
  const node = await memoryNode(t, { plugins: { http: { port: 0 } } })
  const port = Number(new URL(node.plugin('http').url!).port)
  const sockets = new Set<Socket>()
  let lost: Lost | undefined
  let isCut = false
  let drops = 0
  const proxy = createServer((near) => {
    if (isCut) return void near.destroy()
    const far = dial(port, '127.0.0.1')
    for (const [from, to, kind] of [
      [near, far, 'requests'],
      [far, near, 'answers'],
    ] as const) {
      sockets.add(from.on('error', () => undefined).on('close', () => to.destroy()))
      from.on('data', (data) => (lost === kind ? drops++ : to.write(data)))
    }
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const cut = (): void => {
    isCut = true
    lost = undefined
    for (const socket of sockets) socket.destroy()
  }
  atEnd(t, async () => {
    cut()
    proxy.close()
  })
  const client = await connect(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}`, options)
  atEnd(t, () => client.close())
  await client.get('connected')

  /** Cuts the connection during the write, and lets the client in again after `meanwhile`. Returns the write's error code, if any. */
  async function interrupt(
    kind: Lost,
    write: () => Promise<unknown>,
    meanwhile?: () => unknown,
  ): Promise<unknown> {
    const before = drops
    lost = kind
    const outcome = write().then(
      () => 'done',
      (error: { code: string; outcome: string }) => `${error.code}, ${error.outcome}`,
    )
    await until('the proxy has dropped a message', () => drops > before)
    cut()
    await meanwhile?.()
    isCut = false
    return outcome
  }
  return { node, client, interrupt }
}

function sessionsOn(db: Store, options?: SessionStoreOptions) {
  const store = sessionStore(db, options)
  return {
    get: promisify<string, { user: string } | undefined>(store.get.bind(store)),
    set: promisify(store.set.bind(store)),
    destroy: promisify(store.destroy.bind(store)),
  }
}

const ofRequest = (user: string): object => ({ user, save: () => undefined })
const UNKNOWN = 'CONNECTION_LOST, unknown'

for (const lost of ['requests', 'answers'] as const) {
  test(`sessions are created, saved and destroyed although ${lost} are lost`, async (t) => {
    const { node, client, interrupt } = await setUp(t, { lazy: lost === 'answers' })
    const [here, there] = [sessionsOn(client), sessionsOn(node)]
    const session = ofRequest('ann')
    assert.equal(await interrupt(lost, () => here.set('a', session)), 'done')
    assert.deepEqual(await there.get('a'), { user: 'ann' })
    assert.equal(await interrupt(lost, () => here.set('a', Object.assign(session, { user: 'bob' }))), 'done')
    assert.deepEqual(await there.get('a'), { user: 'bob' })
    assert.equal(await interrupt(lost, () => here.destroy('a')), 'done')
    assert.equal(await there.get('a'), undefined)
  })
}

for (const tombstoneTtl of [300, 0]) {
  test(`a repeated save does not undo a logout elsewhere, with tombstoneTtl ${tombstoneTtl}`, async (t) => {
    const { node, client, interrupt } = await setUp(t)
    const [here, there] = [sessionsOn(client, { tombstoneTtl }), sessionsOn(node, { tombstoneTtl })]
    await there.set('loaded', { user: 'ann' })
    const saves = [
      ['loaded', (await here.get('loaded'))!, 'done'],
      ['new', ofRequest('ann'), tombstoneTtl > 0 ? 'done' : UNKNOWN],
      ['plain', { user: 'ann' }, UNKNOWN],
    ] as const
    for (const [id, session, expected] of saves) {
      const outcome = await interrupt(
        'answers',
        () => here.set(id, session),
        () => there.destroy(id),
      )
      assert.deepEqual([id, outcome, await there.get(id)], [id, expected, undefined])
    }
  })
}

test('a logout is repeated although a parallel request has saved the session since', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const here = sessionsOn(client)
  await here.set('a', { user: 'ann' })
  const loaded = (await here.get('a'))!
  assert.equal(
    await interrupt('requests', () => Promise.all([here.destroy('a'), here.set('a', loaded)])),
    'done',
  )
  assert.equal(await sessionsOn(node).get('a'), undefined)
})

test('better-auth replaces a value again, and does not bring a deleted one back', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const [here, there] = [secondaryStorage(client), secondaryStorage(node)]
  await there.set('a', 'old')
  assert.equal(await interrupt('requests', () => here.set('a', 'new')), 'done')
  assert.equal(await there.get('a'), 'new')
  const outcome = await interrupt(
    'answers',
    () => here.set('a', 'newer'),
    () => there.delete('a'),
  )
  assert.deepEqual([outcome, await there.get('a')], [UNKNOWN, null])
})

test('of the lost writes of a cache to one key, only the last is repeated', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const cache = keyv5Store(client)
  const { revision } = await node.status()
  const writes = (): Promise<unknown> =>
    Promise.all([cache.set('a', 1), cache.delete('a'), cache.set('a', 3)])
  assert.equal(await interrupt('requests', writes), 'done')
  assert.deepEqual([await cache.get('a'), (await node.status()).revision], [3, revision + 1])
})

test('repetitions end with the deadline of the store, and when it is closed', async (t) => {
  const { client, interrupt } = await setUp(t)
  let write: Promise<unknown> | undefined
  const brief = keyv5Store(client.with({ timeoutMs: 400 }))
  const startedMs = performance.now()
  const late = await interrupt(
    'requests',
    () => (write = brief.set('a', 1)),
    () => write!.catch(() => undefined),
  )
  assert.equal(late, UNKNOWN)
  assert.ok(performance.now() - startedMs < 4000, 'before the default deadline')

  await until('the client has reconnected', () => client.put('b', 1).catch(() => undefined))
  const patient = keyv5Store(client.with({ timeoutMs: 3_600_000 }))
  const closed = await interrupt(
    'requests',
    () => patient.set('a', 1),
    () => client.close(),
  )
  assert.equal(closed, UNKNOWN)
})
