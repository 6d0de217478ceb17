// Members come and go: a new incarnation begins a new chain, and the records of former members do not pile up in the store.

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { type Forgotten, FormerMembers } from '../../../plugins/audit-log/former-members.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'
import { all } from './log.ts'

interface Report {
  readonly anchored: number | null
  readonly isCut: boolean
}

const reportOf = async (db: Concord): Promise<Report> => (await db.status()).reports['audit-log'] as Report

async function anchored(db: Concord): Promise<void> {
  await db.ready()
  const { head, result } = await db.audit.verify()
  assert.equal(result, 'intact')
  await until('the head is anchored', async () => ((await reportOf(db)).anchored ?? 0) >= head.seq)
}

test('a node with an empty disk begins a new chain and says so; a deleted log is still found', async (t) => {
  const options = { anchorMs: 10, deadlineMs: 60_000 }
  const plugins = { 'audit-log': { ...options, key: 'a key of the tests' } }
  const cluster = await localCluster(t, ['a', 'b'], { plugins })
  const [a, first] = (await cluster.startAll()) as [Concord, Concord]
  await a.cluster.demote('b')
  await anchored(first)
  const { incarnation: previous } = (await first.status()).node
  await first.close()

  // Without the key, which the record of its predecessor would demand.
  const unsigned = { plugins: { 'audit-log': options } }
  cluster.wipe('b')
  const second = await cluster.start('b', unsigned)
  await anchored(second)
  const [notice, ...others] = await all(second.audit.query({ operation: 'audit.chain' }))
  const facts = notice!.metadata as { incarnation: string; previous: { incarnation: string } }
  const { incarnation } = (await second.status()).node
  assert.deepEqual([facts.incarnation, facts.previous.incarnation, others], [incarnation, previous, []])
  await second.close()

  await rm(join(cluster.dir, 'b', 'audit'), { recursive: true })
  const third = await cluster.start('b', unsigned)
  await until('the loss is reported', async () => (await reportOf(third)).isCut)
  assert.equal((await third.audit.verify()).result, 'altered')
})

test('the store keeps the records of the last 32 former members, and the log gets those that it drops', async (context) => {
  let ctx!: Context
  const setup = (given: Context): void => void (ctx = given)
  const host = definePlugin({ name: 'host', version: '1.0.0', apiVersion: 1, setup })
  const t = await testCluster({ nodes: 1, config: { use: [host], plugins: { host: true } as object } })
  context.after(() => t.close())
  const names = ['stays', ...Array.from({ length: 34 }, (_, at) => `gone-${at}`)]
  for (const name of names)
    for (const prefix of ['head/', 'keys/', 'node/']) await t.settle(ctx.space.put(prefix + name, name))
  const forgotten: Forgotten[] = []
  const former = new FormerMembers(ctx, async (one) => void forgotten.push(one))
  former.membersChanged({ voters: ['stays/1'], learners: [] })
  former.leaderChanged(true)
  const namesOf = (prefix: string): string[] =>
    Array.from(ctx.space.local.scan<string>({ prefix }), ({ value }) => value)
  await t.until(() => namesOf('head/').length === 33)
  await t.advance(1000)

  const kept = ['stays', ...names.slice(3)].sort()
  assert.deepEqual([namesOf('head/'), namesOf('keys/'), namesOf('node/')], [kept, kept, ['stays']])
  assert.deepEqual(
    forgotten,
    ['gone-1', 'gone-0'].map((node) => ({ node, anchor: node, keys: node })),
  )
})
