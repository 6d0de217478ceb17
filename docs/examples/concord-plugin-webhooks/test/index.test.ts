import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { open } from 'concord-kv'
import { pluginConformance } from 'concord-kv/testing'
import plugin from '../src/index.ts'

async function startReceiver(t: TestContext) {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  return { server, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/` }
}

test('keeps the contract of plugins', async (t) => {
  const { server, url } = await startReceiver(t)
  server.on('request', (_request, response) => response.end())
  const findings = await pluginConformance(plugin, {
    options: { url, prefix: 'orders/' },
    async exercise(_service, db) {
      await db.put('orders/1', 'paid')
    },
  })
  assert.deepEqual(findings, [])
})

test('posts the changes below the prefix in order, and repeats a message that was refused', async (t) => {
  const { server, url } = await startReceiver(t)
  const requests = on(server, 'request')
  async function answerNext(status: number): Promise<unknown> {
    const [request, response] = (await requests.next()).value as [IncomingMessage, ServerResponse]
    const message = await json(request)
    response.writeHead(status).end()
    return message
  }
  const db = await open({
    storage: 'memory',
    log: { level: 'silent' },
    use: [plugin],
    plugins: { webhooks: { url, prefix: 'orders/' } },
  })
  t.after(() => db.close())

  await db.put('users/ada', 'Ada')
  const { revision } = await db.put('orders/1', 'paid')
  const deleted = await db.delete('orders/1')

  const { clusterId: cluster } = await db.status()
  const paid = { cluster, revision, changes: [{ type: 'put', key: 'orders/1', value: 'paid' }] }
  assert.deepEqual(await answerNext(503), paid)
  assert.deepEqual(await answerNext(200), paid)
  assert.deepEqual(await answerNext(200), {
    cluster,
    revision: deleted.revision,
    changes: [{ type: 'delete', key: 'orders/1' }],
  })
})
