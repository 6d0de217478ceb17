// docs/examples/services.ts: instances are listed and removed at once, also those that were killed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { announce, Services } from '../../../../docs/examples/services.ts'
import { memoryNode } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { restarting } from './restarting.ts'

interface Instance {
  readonly url: string
}

const LIMIT = { timeout: 60_000 }
const urls = (services: Services<Instance>, name: string): string[] =>
  services.instancesOf(name).map(({ url }) => url)

test('an instance is listed while its key is renewed, and no longer', LIMIT, async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const services = await Services.open<Instance>(db)
  t.after(() => services.close())
  const listed: string[][] = []
  services.addEventListener('change', () => listed.push(urls(services, 'api')))

  const first = await announce(db, 'api', { url: 'a' })
  await until('the list is reported', () => listed.length === 1)
  await announce(db, 'api-internal', { url: 'b' })
  await until('the list is reported', () => listed.length === 2)
  // A process that was killed does not renew its key.
  await db.put('services/api/dead', { url: 'c' }, { ttl: 0.01 })
  await until('the list is reported', () => listed.length === 4)
  await first.close()
  await until('the list is reported', () => listed.length === 5)
  assert.deepEqual(
    listed.map((instances) => instances.sort()),
    [['a'], ['a'], ['a', 'c'], ['a'], []],
  )
  assert.deepEqual([urls(services, 'api-internal'), urls(services, 'none')], [['b'], []])
})

test('an instance whose key was deleted by mistake is listed again', LIMIT, async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const services = await Services.open<Instance>(db)
  t.after(() => services.close())
  const announced = await announce(db, 'api', { url: 'a' }, 0.3)
  await until('one instance is listed', () => services.instancesOf('api').length === 1)
  // If this process is delayed, the key expires and is created again.
  let key: string | undefined
  while (key === undefined) [key] = await keysOf(db)
  const listed: number[] = []
  services.addEventListener('change', () => listed.push(services.instancesOf('api').length))
  await db.delete(key)
  await until(
    'the instance is listed again',
    () => listed.includes(0) && listed.lastIndexOf(1) > listed.indexOf(0),
  )
  await announced.close()
  assert.deepEqual(await keysOf(db), [])
})

async function keysOf(db: Awaited<ReturnType<typeof memoryNode>>): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of db.entries({ prefix: 'services/' })) keys.push(key)
  return keys
}

test('the list and the instances survive restarts of the node', LIMIT, async (t) => {
  const node = await restarting(t)
  const announced = await announce(node.client, 'api', { url: 'a' }, 30)
  await node.db.put('services/api/other', { url: 'b' })
  const services = await Services.open<Instance>(node.client)
  t.after(() => services.close())
  assert.deepEqual(urls(services, 'api').sort(), ['a', 'b'])
  await node.restart((db) => db.put('services/api/new', { url: 'c' }))
  await until('three instances are listed', () => services.instancesOf('api').length === 3)
  await node.restart((db) => db.deleteMany(['services/api/new', 'services/api/other']), true)
  await until('one instance is listed', () => services.instancesOf('api').length === 1)
  assert.deepEqual(urls(services, 'api'), ['a'])
  await announced.close()
  await until('no instance is listed', () => services.instancesOf('api').length === 0)
})
