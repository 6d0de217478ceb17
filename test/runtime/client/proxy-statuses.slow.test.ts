// A client behind a proxy that answers by itself while its node is away.

import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { type ConcordError, connect } from '../../../runtime/index.ts'
import { proxy } from '../../plugins/http/proxies.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

const LOOKALIKE = JSON.stringify({
  type: 'about:blank',
  code: 'UNAUTHORIZED',
  detail: 'sign in',
  status: 401,
})
const ANSWERS = [
  [200, '<html>'],
  [301, ''],
  [401, LOOKALIKE],
  [403, ''],
  [404, ''],
] as const

async function behindProxy(t: TestContext, auth = false) {
  const plugins = { http: { port: 0 }, 'event-stream': true, coordination: true, auth } as const
  const node = await memoryNode(t, { plugins })
  return { node, way: await proxy(t, node.plugin('http').url!) }
}

describe('a status of a proxy', { concurrency: true }, () => {
  for (const [status, body] of ANSWERS) {
    test(`${status} is an outage at an address that has served, and final at another`, async (t) => {
      const { node, way } = await behindProxy(t)
      const [db, lazy] = [await connect(way.url), await connect(way.url, { lazy: true })]
      atEnd(t, () => Promise.all([db.close(), lazy.close()]))
      await lazy.ready()
      const mirror = await db.mirror({ prefix: 'flags/', heartbeatMs: 100 })
      Object.assign(way, { status, body }).end()
      await until('the mirror is stale', () => mirror.isStale)

      const lost = await until('a call is refused', async () => {
        const error = (await rejection(db.get('k'))) as ConcordError
        return error.code === 'CANNOT_CONNECT' && error
      })
      assert.deepEqual([lost.retryable, lost.details], [true, { status }])
      const wrong = (await rejection(connect(way.url))) as ConcordError
      assert.deepEqual([wrong.code, wrong.retryable], ['CANNOT_CONNECT', false])
      assert.match(wrong.message, /it is no node with plugins\.http/)

      const written = lazy.put('flags/a', 1, { requestId: 'a' })
      const { refused } = way
      await until('the proxy has refused many attempts', () => way.refused > refused + 8)
      way.status = undefined
      await mirror.reached((await written).revision)
      assert.deepEqual([mirror.get('flags/a'), await node.get('flags/a')], [1, 1])
    })
  }

  test('does not end a lock, a registration or an observer', async (t) => {
    const { node, way } = await behindProxy(t)
    const db = await connect(way.url)
    atEnd(t, () => db.close())
    const lock = await db.lock('job', { ttl: 3600 })
    const observer = await db.observeLeader('boss')
    await db.register('api', { address: 'a:1', ttl: 1 })
    const instances = await node.services('api')
    Object.assign(way, { status: 404 }).end()
    await until('the registration has expired', () => instances.size === 0 && observer.isStale)
    way.status = undefined
    await node.elect('boss', { value: 'me' })
    await until('both have returned', () => instances.size === 1 && observer.leader?.value === 'me')
    assert.equal(lock.signal.aborted, false)
  })

  test("does not hide the node's own refusal of a token", async (t) => {
    const { node, way } = await behindProxy(t, true)
    const auth = node.plugin('auth')
    const admin = await auth.createToken({ name: 'admin', roles: ['admin'] })
    const { id, token } = await auth.createToken({
      name: 'app',
      grants: [{ prefix: 'flags/', permissions: ['read'] }],
    })
    const db = await connect(way.url, { token })
    atEnd(t, () => db.close())
    const mirror = await db.mirror({ prefix: 'flags/' })
    Object.assign(way, { status: 401, body: LOOKALIKE }).end()
    await until('the proxy has refused', () => way.refused > 1)
    assert.equal(mirror.error, undefined)
    await node.with({ token: admin.token }).tokens.revoke({ id })
    way.status = undefined
    assert.equal(((await until('the mirror ends', () => mirror.error)) as ConcordError).code, 'UNAUTHORIZED')
  })
})
