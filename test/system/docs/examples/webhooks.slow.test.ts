// docs/examples/concord-plugin-webhooks against a real HTTP receiver. test/system/packaging runs the package's own tests.
import assert from 'node:assert/strict'
import { createHmac, randomBytes } from 'node:crypto'
import type { ServerResponse } from 'node:http'
import { test } from 'node:test'
import { pino } from 'pino'
import { type Context, definePlugin } from '../../../../engine/plugin.ts'
import type { Config } from '../../../../runtime/index.ts'
import { testCluster } from '../../../../runtime/testing/index.ts'
import { exampleNamed } from '../../../support/examples.ts'
import { fileNode, memoryNode, temporary } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { accept, type Receiver, startReceiver } from '../../../support/webhooks.ts'

const plugin = await exampleNamed('webhooks')

const configOf = (webhooks: object, others: Config['plugins'] = {}): Config =>
  ({ log: { level: 'silent' }, use: [plugin], plugins: { webhooks, ...others } }) as Config

const signatureOf = (body: string, secret: string): string =>
  createHmac('sha256', secret).update(body).digest('hex')

const arrival = (receiver: Receiver, key: string): Promise<unknown> =>
  until(`${key} has arrived`, () => receiver.keys().includes(key))

test('a signed message has the changes of one revision, without the keys outside the prefix', async (t) => {
  const receiver = await startReceiver(t)
  const db = await memoryNode(t, configOf({ ...receiver.options, secret: 'shared' }))
  const { revision } = await db.txn({
    success: [
      { op: 'put', key: 'orders/1', value: { cents: 5n } },
      { op: 'put', key: 'users/ada', value: 'private' },
      { op: 'put', key: 'orders/2', value: null },
    ],
  })
  await arrival(receiver, 'orders/1')
  const changes = [
    { type: 'put', key: 'orders/1', value: { cents: { $bigint: '5' } } },
    { type: 'put', key: 'orders/2', value: null },
  ]
  assert.deepEqual(receiver.messages(), [{ cluster: (await db.status()).clusterId, revision, changes }])
  const { body, signature } = receiver.requests[0]!
  assert.equal(signature, signatureOf(body, 'shared'))
})

test('in a store that already has data, a gap is reported and new changes follow', async (t) => {
  const [receiver, dir] = [await startReceiver(t), await temporary(t)]
  const earlier = await fileNode(t, dir)
  await earlier.put('orders/old', 1)
  await earlier.cluster.snapshot()
  await earlier.close()

  const db = await fileNode(t, dir, configOf(receiver.options))
  await db.put('orders/new', 1)
  await arrival(receiver, 'orders/new')
  assert.deepEqual(receiver.keys(), ['gap', 'orders/new'])
})

const failures: Record<string, (response: ServerResponse) => unknown> = {
  'drops the connection': (response) => response.destroy(),
  'answers 503': (response) => response.writeHead(503).end(),
  redirects: (response) => response.writeHead(302, { location: '/login' }).end(),
  'never answers': () => undefined,
}

for (const [name, fail] of Object.entries(failures)) {
  test(`while the receiver ${name}, the first message is repeated and the later ones wait`, async (t) => {
    const receiver = await startReceiver(t)
    receiver.answer = fail
    const db = await memoryNode(t, configOf({ ...receiver.options, timeoutMs: 300 }))
    for (const key of ['orders/1', 'orders/2']) await db.put(key, 1)
    await until('the third attempt', () => receiver.requests.length >= 3)
    assert.deepEqual(new Set(receiver.keys()), new Set(['orders/1']))
    receiver.answer = accept
    await arrival(receiver, 'orders/2')
  })
}

test('a node closes while the receiver is down, and sends the rest after its restart', async (t) => {
  const [receiver, dir] = [await startReceiver(t), await temporary(t)]
  const config = configOf({ ...receiver.options, timeoutMs: 600_000 })
  const db = await fileNode(t, dir, config)
  await db.put('orders/1', 1)
  await arrival(receiver, 'orders/1')
  receiver.answer = () => undefined
  for (const key of ['orders/2', 'orders/3']) await db.put(key, 1)
  await arrival(receiver, 'orders/2')
  await db.close()

  receiver.answer = accept
  await fileNode(t, dir, config)
  await arrival(receiver, 'orders/3')
  assert.deepEqual(receiver.keys(), ['orders/1', 'orders/2', 'orders/2', 'orders/3'])
})

for (const prefix of [undefined, 'orders/']) {
  test(`a restore of ${prefix ?? 'all keys'} is reported as a gap, and later changes follow`, async (t) => {
    const receiver = await startReceiver(t)
    const db = await memoryNode(t, configOf(receiver.options, { backup: { dir: await temporary(t) } }))
    await db.put('orders/1', 1)
    const { name } = await db.backup.create()
    await db.put('orders/undone', 1)
    await arrival(receiver, 'orders/undone')
    await db.backup.restore(prefix === undefined ? { name } : { name, prefix })
    await db.put('orders/2', 1)
    await arrival(receiver, 'orders/2')
    assert.deepEqual([...new Set(receiver.keys())], ['orders/1', 'orders/undone', 'gap', 'orders/2'])
  })
}

test('when the sender dies before it has the answer, another node repeats that message and goes on', async (t) => {
  const receiver = await startReceiver(t)
  const cluster = await testCluster({ nodes: 3, config: { plugins: { coordination: true } } })
  t.after(() => cluster.close())
  // Each node signs with its own name, so that the test can tell which one sends.
  for (const name of ['n1', 'n2', 'n3']) {
    await cluster.stop(name)
    await cluster.start(name, {}, configOf({ ...receiver.options, secret: name, timeoutMs: 600_000 }))
    await cluster.leader()
  }
  // The receiver works in real time, so the simulated time advances in small steps while the test waits for it.
  const arrives = (key: string): Promise<unknown> =>
    until(`${key} has arrived`, () => cluster.advance(100).then(() => receiver.keys().includes(key)))

  const { db } = await cluster.leader()
  await db.put('orders/1', 1)
  await arrives('orders/1')
  receiver.answer = () => undefined
  for (const key of ['orders/2', 'orders/3']) await db.put(key, 1)
  await arrives('orders/2')

  const { body, signature } = receiver.requests.at(-1)!
  cluster.crash(cluster.nodes.find(({ name }) => signatureOf(body, name) === signature)!.name)
  receiver.answer = accept
  await arrives('orders/3')
  assert.deepEqual(receiver.keys(), ['orders/1', 'orders/2', 'orders/2', 'orders/3'])
})

test('after other keys have filled the change log, a crash causes no gap', async (t) => {
  const receiver = await startReceiver(t)
  // A small log keeps the test cheap.
  const retention = { retainBytes: 1_000_000, retainMs: 0 }
  const withSmallLog = definePlugin({
    ...(plugin as object),
    setup: (ctx: Context, options: object) =>
      (plugin as unknown as { setup(ctx: Context, options: object): void }).setup(
        { ...ctx, keepChanges: () => ctx.keepChanges(retention) },
        options,
      ),
  } as never)
  const webhooks = { ...receiver.options, timeoutMs: 600_000 }
  const config = { ...configOf(webhooks, { 'event-stream': retention }), use: [withSmallLog] }
  const cluster = await testCluster({ nodes: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  // Dropped changes are gone for good only with their file, which holds 8 MiB.
  for (let puts = 0; puts < 28; puts++) {
    await db.put('sessions/ada', randomBytes(400_000))
    await cluster.advance(1000)
  }
  // Without a snapshot, the restart would record all changes again.
  await cluster.settle(db.cluster.snapshot())
  cluster.crash('n1')
  await cluster.start('n1')
  await (await cluster.leader()).db.put('orders/1', 1)
  await until('a message has arrived', () => cluster.advance(500).then(() => receiver.requests.length > 0))
  assert.deepEqual(receiver.keys(), ['orders/1'])
})

test('a receiver can tell the messages of a restored copy from those of the original', async (t) => {
  const receiver = await startReceiver(t)
  const config = configOf(receiver.options, { backup: { dir: await temporary(t) } })
  const db = await memoryNode(t, config)
  const { name } = await db.backup.create()
  await (await memoryNode(t, config)).backup.restore({ name })
  await arrival(receiver, 'gap')
  await db.put('orders/1', 1)
  await arrival(receiver, 'orders/1')
  const { clusterId } = await db.status()
  for (const { cluster, gap } of receiver.messages()) assert.equal(cluster === clusterId, gap !== true)
})

test('a password in the URL is sent as basic authentication, and never logged', async (t) => {
  const receiver = await startReceiver(t)
  const sent = new Set<unknown>()
  receiver.answer = (response) => {
    sent.add(response.req.headers.authorization)
    response.destroy()
  }
  // The second password makes the URL invalid.
  for (const password of ['sesame%2F%C3%A9', 'sesame/']) {
    let log = ''
    const logger = pino({ level: 'warn' }, { write: (line: string) => (log += line) })
    const url = receiver.options.url.replace('//', `//ada:${password}@`)
    const db = await memoryNode(t, { ...configOf({ ...receiver.options, url }), log: { logger } })
    await db.put('orders/1', 1)
    await until('an attempt has failed', () => log.includes('cannot deliver'))
    assert.doesNotMatch(log, /sesame/)
  }
  assert.deepEqual([...sent], [`Basic ${Buffer.from('ada:sesame/é').toString('base64')}`])
})
