// Mirrors and the registry run in the caller's process, with the token of the store that they were called on.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ConcordError, Permission, Store } from '../../../engine/plugin.ts'
import { LOSSES, simulated } from './fixture.ts'

const config = { plugins: { coordination: true, auth: { embedded: 'trusted' } } } as const

async function granted(db: Store, prefix: string, ...permissions: Permission[]): Promise<Store> {
  const { token } = await db.tokens.create({ name: permissions.join('-'), grants: [{ prefix, permissions }] })
  return db.with({ token })
}

test('a mirror reports that its token has lost its permissions, and gets no later change', async (t) => {
  const cluster = await simulated(t, { nodes: 1, config })
  const { db } = cluster.node('n1')
  await db.tokens.create({ name: 'owner', roles: ['admin'] })
  for (const { name, code, ...loss } of LOSSES) {
    await db.put('flags/a', 'before')
    const { token, lose } = await loss.issue(db, 2)
    const mirror = await db.with({ token }).mirror({ prefix: 'flags/' })
    const errors: unknown[] = []
    mirror.on('error', (error) => errors.push((error as ConcordError).code))
    await lose()
    await cluster.advance(3000)
    const { revision } = await db.put('flags/a', 'after')
    await assert.rejects(cluster.settle(mirror.reached(revision)), { code }, name)
    assert.deepEqual([errors, mirror.get('flags/a'), mirror.isStale], [[code], 'before', true], name)
  }
})

test('mirror, register and services need the documented grants, and no more', async (t) => {
  const cluster = await simulated(t, { nodes: 1, config })
  const { db } = cluster.node('n1')
  const reader = await granted(db, 'services/api/', 'read')
  const instance = await granted(db, 'services/api/', 'write', 'delete')
  const list = await reader.services('api')
  const registration = await instance.register('api', { address: 'a', ttl: 1 })
  await cluster.advance(2000)
  assert.equal(list.size, 1)
  await cluster.settle(registration.close())
  await cluster.advance(10)
  assert.equal(list.size, 0)

  const forbidden = { code: 'FORBIDDEN' }
  await assert.rejects(reader.mirror({ prefix: 'services/' }), forbidden)
  await assert.rejects(reader.services('other'), forbidden)
  await assert.rejects(reader.register('api', { address: 'a' }), forbidden)
  await assert.rejects(instance.register('other', { address: 'a' }), forbidden)
  await assert.rejects(instance.services('api'), forbidden)
})
