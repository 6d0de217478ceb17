// Parties of a shared node whose configs have different plugins, as during a release or its rollback.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'
import { definePlugin } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { type Config, type Shared, open } from '../../../runtime/index.ts'
import { openDedicated } from '../../../runtime/shared-node/dedicated.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'
import { openParty } from './parties.ts'

const LOCKS: Config = { plugins: { coordination: true } }
const QUERY: Config = { plugins: { query: true } }
const BOTH: Config = { plugins: { coordination: true, query: true } }

const setup = (): never => {
  throw new Error('the port is in use')
}
const broken = definePlugin({ name: 'broken', version: '1.0.0', apiVersion: 1, setup })
const BROKEN = { use: [broken], plugins: { broken: true } } as Config

async function setUp(t: TestContext) {
  const storage = { dir: join(await temporary(t), 'data'), fsync: 'never' } as const
  const base: Config = { storage, log: { level: 'silent' } }
  const closedAtEnd = <Db extends Pick<Shared, 'close'>>(db: Db): Db => (atEnd(t, () => db.close()), db)
  return {
    base,
    closedAtEnd,
    party: async (own: Config = {}, successorMs?: number) =>
      closedAtEnd(await openParty({ ...base, ...own }, successorMs)),
    handle: async (own: Config = {}) => closedAtEnd(await open({ ...base, ...own, shared: true })),
  }
}

test("a party with more plugins takes over, and the owner's writes apply once and in order", async (t) => {
  const { party } = await setUp(t)
  const [old, bystander] = [await party(), await party()]
  const ended = new Promise((resolve) => old.on('owner', (node) => resolve(node.closed)))
  const results: Promise<unknown>[] = []
  const opening = party(LOCKS)
  const opened = new AbortController()
  void opening.finally(() => opened.abort()).catch(() => undefined)
  while (!opened.signal.aborted) {
    results.push(old.increment('n').then((result) => result.ok && result.value))
    await new Promise(setImmediate)
  }
  const upgraded = await opening
  assert.equal(await upgraded.lock('job', () => 'ran'), 'ran')
  assert.deepEqual(
    await Promise.all(results),
    results.map((_, at) => at + 1),
  )
  assert.deepEqual([old.isOwner, bystander.isOwner, upgraded.isOwner], [false, false, true])
  assert.deepEqual(await ended, { reason: 'closed' })
})

test('the former owner keeps its transaction, locks, mirror and watch', async (t) => {
  const { party } = await setUp(t)
  const old = await party(LOCKS)
  const held = await old.lock('job', { ttl: 600 })
  const waiting = old.lock('job', { ttl: 600 })
  const mirror = await old.mirror({ prefix: 'flags/' })
  const watch = old.watch({ key: 'flags/a' })
  const resume = Promise.withResolvers<void>()
  const transaction = old.txn(async (tx) => {
    await resume.promise
    tx.put('flags/a', ((await tx.get<number>('flags/a')) ?? 0) + 1)
  })
  const opening = party(BOTH)
  await until('the handover has begun', () => !old.isOwner)
  assert.equal(await old.get('flags/a'), undefined)
  resume.resolve()
  await transaction
  await (await opening).put('flags/a', 2)
  const seen: unknown[] = []
  for await (const { changes } of watch) {
    seen.push(...changes.map((change) => change.type === 'put' && change.value))
    if (seen.length >= 2) break
  }
  assert.deepEqual(seen, [1, 2])
  await until('the mirror has the change', () => mirror.get('flags/a') === 2)
  await old.put('guarded', 1, { guard: held.guard })
  await held.release()
  assert.ok((await waiting).token > held.token)
})

test('a plugin that was never used is turned on, rolled back, and turned on again', async (t) => {
  const { party } = await setUp(t)
  let db = await party()
  for (const config of [LOCKS, {}, LOCKS]) {
    const next = await party(config)
    await next.ready()
    await db.close()
    db = next
    await db.increment('n')
    assert.equal(db.isOwner, true)
  }
  assert.equal(await db.lock('job', () => db.get('n')), 3)
})

for (const thread of [false, true]) {
  test(`a party says why it cannot take over after the first use of a plugin that it lacks (thread: ${thread})`, async (t) => {
    const { party, handle } = await setUp(t)
    const lines: string[] = []
    const logger = pino({ level: 'error' }, { write: (line) => void lines.push(line) })
    const upgraded = await party(LOCKS)
    // A logger cannot be passed to a thread.
    const rolledBack = await handle(thread ? { thread } : { log: { logger } })
    await upgraded.limit('login', { limit: 1, window: 600 })
    if (!thread) {
      await until('it has logged an error', () => lines.length > 0)
      assert.match(lines[0]!, /will be no store .* needs the plugin \\"coordination\\".* Turn it on/)
    }
    await rolledBack.put('key', 1)
    await upgraded.close()
    const why = /cannot take over: .* needs the plugin "coordination".* Turn the plugin on/
    await until('ready() says why', async () =>
      why.test((await rejection(rolledBack.ready({ timeoutMs: 50 }))).message),
    )
    await assert.rejects(rolledBack.put('key', 2, { timeoutMs: 50 }), {
      code: 'CANNOT_CONNECT',
      outcome: 'not-applied',
      message: why,
    })
    await party(LOCKS)
    assert.equal(await rolledBack.get('key'), 1)
  })
}

test('a party that would take a plugin from the others is refused, and the node stays', async (t) => {
  const { party } = await setUp(t)
  const owner = await party(QUERY)
  const error = await rejection(party(LOCKS))
  assert.equal(error.code, 'PLUGIN_NOT_ENABLED')
  assert.match(error.message, /turns on .*plugins\.coordination.*would lose plugins\.query\. Keep that on/)
  assert.deepEqual([owner.isOwner, await owner.count({})], [true, 0])
})

test('H104: parties with disjoint plugins that are left behind do not take the node from each other', async (t) => {
  const { party } = await setUp(t)
  const owner = await party({ plugins: { query: true, 'event-stream': true } })
  const [querying, watching] = [await party(QUERY), await party({ plugins: { 'event-stream': true } })]
  let takeovers = 0
  for (const db of [querying, watching]) db.on('owner', () => takeovers++)
  await owner.close()
  for (const db of [querying, watching, querying]) await db.increment('n')
  assert.equal(takeovers, 1)
})

test('the successor is the party with all plugins, although another is younger', async (t) => {
  const { party } = await setUp(t)
  const [owner, complete, younger] = [await party(QUERY), await party(QUERY), await party()]
  let takeoversOfYounger = 0
  younger.on('owner', () => takeoversOfYounger++)
  await owner.close()
  await younger.put('key', 1)
  assert.deepEqual([await complete.count({}), complete.isOwner, takeoversOfYounger], [1, true, 0])
  await complete.close()
  assert.deepEqual([await younger.get('key'), younger.isOwner], [1, true])
})

test('a takeover whose start fails rejects open(), and gives the node back', async (t) => {
  const { party } = await setUp(t)
  const old = await party({}, 100)
  await old.put('key', 1)
  assert.match((await rejection(party(BROKEN))).message, /the port is in use/)
  assert.deepEqual([await old.get('key'), old.isOwner], [1, true])
})

test('a dedicated node keeps the node, and takes it if it has more plugins', async (t) => {
  const { party, base, closedAtEnd } = await setUp(t)
  const old = await party()
  const config = await resolveConfig({ ...base, ...QUERY, shared: true }, { builtins })
  closedAtEnd((await openDedicated(config, {}, () => assert.fail('it stands by')))!)
  const error = await rejection(party(BOTH))
  assert.equal(error.code, 'PLUGIN_NOT_ENABLED')
  assert.match(error.message, /runs in a process of its own.*Restart that process/)
  assert.deepEqual([await old.get('key'), old.isOwner], [undefined, false])
  await old.close()
})

for (const thread of [false, true]) {
  test(`a hot reload turns a plugin on, or is refused and changes nothing (thread: ${thread})`, async (t) => {
    const { handle } = await setUp(t)
    const old = await handle({ thread })
    await old.put('key', 1)
    const reloaded = await handle({ thread, ...LOCKS })
    assert.equal((await reloaded.limit('login', { limit: 1, window: 600 })).ok, true)
    assert.equal((await rejection(handle({ thread }))).code, 'SLICE_MISSING')
    assert.deepEqual([await old.get('key'), reloaded.isOwner], [1, true])
  })
}

test('a hot reload whose start fails keeps the previous config', async (t) => {
  const { handle } = await setUp(t)
  const old = await handle()
  await old.put('key', 1)
  assert.match((await rejection(handle(BROKEN))).message, /the port is in use/)
  assert.deepEqual([await old.get('key'), old.isOwner], [1, true])
  assert.equal(await (await handle(QUERY)).count({}), 1)
})

test('a hot reload in another party takes the node over', async (t) => {
  const { party, handle } = await setUp(t)
  const [owner, old] = [await party(), await handle()]
  assert.equal(await (await handle(QUERY)).count({}), 0)
  assert.deepEqual([owner.isOwner, old.isOwner], [false, true])
})

test('with thread, a party takes the node over and hands it over', async (t) => {
  const { party, handle } = await setUp(t)
  const first = await party()
  const threaded = await handle({ thread: true, ...QUERY })
  assert.deepEqual([await threaded.count({}), threaded.isOwner, first.isOwner], [0, true, false])
  const last = await party(BOTH)
  await last.put('key', 1)
  assert.equal(await threaded.count({}), 1)
  await until('the thread has reported the end of its node', () => !threaded.isOwner)
})
