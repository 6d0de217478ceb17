// Which calls on caches have an entry.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { audited } from './log.ts'

async function logged(db: Store): Promise<string[]> {
  const entries = await db.audit.query({}).toArray()
  return entries
    .filter((entry) => !entry.operation.startsWith('audit.'))
    .map((entry) => `${entry.operation} ${entry.result}`)
    .reverse()
}

async function use(db: Store): Promise<void> {
  const pages = db.cache('pages')
  await pages.getOrSet('a', () => 1)
  await pages.keys()
  await pages.delete('a')
  await pages.invalidate({ tags: ['t'] })
  await pages.clear()
  await assert.rejects(db.caches.get({ name: 'x'.repeat(65), key: 'a' }), { code: 'INVALID_ARGUMENT' })
}

const ALWAYS = ['caches.clear ok', 'caches.get error']

test('by default only clear and refusals have an entry, even if all reads are logged', async (t) => {
  const { db } = await audited(t, { reads: 1 }, { plugins: { cache: true } })
  await use(db)
  assert.deepEqual(await logged(db), ALWAYS)
})

test('with cacheItems each write of items has an entry', async (t) => {
  const { db } = await audited(t, { cacheItems: true }, { plugins: { cache: true } })
  await use(db)
  const writes = ['begin', 'set', 'delete', 'invalidate'].map((name) => `caches.${name} ok`)
  assert.deepEqual(await logged(db), [...writes, ...ALWAYS])
})

test("the calls of a user's plugin named cache have entries", async (t) => {
  const remove = operation({
    summary: 'delete an item',
    input: { name: { type: 'string' }, key: { type: 'string' } },
    access: [],
    effect: 'write',
    touches: () => [],
    run: () => ({ deleted: true }),
  })
  const own = definePlugin({
    name: 'cache',
    version: '1.0.0',
    apiVersion: 1,
    operations: { 'caches.delete': remove },
    setup() {},
  })
  const { db } = await audited(t, {}, { use: [own], plugins: { cache: true } })
  await db.caches.delete({ name: 'pages', key: 'a' })
  assert.deepEqual(await logged(db), ['caches.delete ok'])
})
