// Whatever gives a value to a caller, or compares it for one, sees it after the `read` taps.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { pino } from 'pino'
import { ConcordError, definePlugin, operation, readHooksOf } from '../../../engine/plugin.ts'
import type { History } from '../../../plugins/event-stream/history/types.ts'
import { SharedTimeSlice } from '../../../plugins/event-stream/shared-time-slice.ts'
import { type Store, type WatchBatch, connect } from '../../../runtime/index.ts'
import { RecordCache } from '../../../runtime/server/record-cache.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

interface Sealed {
  readonly sealed: unknown
  readonly nonce: number
}

/** A node whose plugin wraps the values below `s/`, differently each time, and can be made to refuse some. */
async function sealedNode(t: TestContext) {
  const dir = await temporary(t)
  const refused = new Map<unknown, () => Error>()
  const seen: string[] = []
  const applied: unknown[] = []
  let nonce = 0
  const sealing = definePlugin({
    name: 'sealing',
    version: '1.0.0',
    apiVersion: 1,
    callOptions: ['viewer'],
    setup({ hooks, store }) {
      hooks.write.tap(({ writes }) => ({
        writes: writes.map((write) =>
          write.op === 'put' && write.key.startsWith('s/')
            ? { ...write, value: { sealed: write.value as never, nonce: nonce++ } }
            : write,
        ),
      }))
      hooks.read.tap(
        (value, { key, revision, options }) => {
          const { sealed } = value as Sealed
          seen.push(`${key}@${revision}`)
          if (refused.has(sealed)) throw refused.get(sealed)!()
          const { viewer } = options as { readonly viewer?: string }
          return viewer === undefined ? sealed : `${String(sealed)} for ${viewer}`
        },
        { prefix: 's/' },
      )
      hooks.applied.tap(({ changes }) => {
        for (const change of changes)
          if (change.key === 's/applied') applied.push([change.value, readHooksOf(store)!(change)])
      })
    },
    operations: {
      scanned: operation({
        summary: 'the values below s/',
        input: {},
        access: 'store',
        effect: 'read',
        async run({ scan, memory }) {
          const found = []
          for await (const page of scan({ prefix: 's/', memory }, (record) => record.entry().value))
            found.push(...page)
          return found
        },
      }),
    },
  })
  const plugins = {
    sealing: true,
    'event-stream': true,
    query: true,
    http: { port: 0 },
    backup: { dir: join(dir, 'backups') },
  }
  const node = await fileNode(t, dir, { use: [sealing], plugins })
  const storeOf = async (kind: string): Promise<Store> => {
    if (kind === 'open()') return node
    const target = kind === 'a client' ? join(dir, 'data') : node.plugin('http').url!
    const remote = await connect(target, { logger: pino({ level: 'silent' }) })
    atEnd(t, () => remote.close())
    return remote
  }
  return { node, storeOf, refused, seen, applied }
}

const lostKey = (): Error => new Error('the key is lost')

/** The next changes, at least this many, each as type, value and previous value. */
async function changesOf(watch: AsyncIterator<WatchBatch, undefined>, count: number): Promise<unknown[][]> {
  const found: unknown[][] = []
  while (found.length < count) {
    const { changes } = (await watch.next()).value!
    found.push(...changes.map(({ type, value, previous }) => [type, value, previous]))
  }
  return found
}

for (const kind of ['open()', 'a client', 'a client over HTTP']) {
  describe(`transformed values on ${kind}`, () => {
    test('a watch has them in its snapshot, its changes and their previous values', async (t) => {
      const { storeOf, seen } = await sealedNode(t)
      const db = await storeOf(kind)
      await db.put('s/a', true)
      const watch = db.watch({ snapshot: true, previous: true })
      assert.deepEqual(await changesOf(watch, 1), [['put', true, undefined]])
      await db.put('s/a', null)
      await db.putMany([
        { key: 's/a', value: { at: new Date(1) } },
        { key: 'plain', value: { sealed: 1 } },
      ])
      await db.touch('s/a', 60)
      await db.delete('s/a')
      assert.deepEqual(await changesOf(watch, 5), [
        ['put', null, true],
        ['put', { at: new Date(1) }, null],
        ['put', { sealed: 1 }, undefined],
        ['touch', { at: new Date(1) }, { at: new Date(1) }],
        ['delete', undefined, { at: new Date(1) }],
      ])
      assert.deepEqual(
        seen,
        [1, 2, 1, 3, 2, 4, 3, 4].map((revision) => `s/a@${revision}`),
      )
    })

    test('results, conditions, history and queries have them', async (t) => {
      const { storeOf } = await sealedNode(t)
      const db = await storeOf(kind)
      const { revision } = await db.put('s/a', { n: 2 })
      await db.put('s/b', { n: 1 })
      const currentOf = (result: object): unknown => (result as { current: { value: unknown } }).current.value
      assert.deepEqual(currentOf(await db.putIf('s/a', 0, { ifAbsent: true })), { n: 2 })
      assert.deepEqual(currentOf(await db.deleteIf('s/a', { expected: 0 })), { n: 2 })
      assert.ok((await db.putIf('s/a', { n: 3 }, { expected: { n: 2 } })).ok)
      assert.ok((await db.putIf<{ n: number }>('s/a', { n: 4 }, { condition: (value) => value?.n === 3 })).ok)
      const request = {
        success: [
          { op: 'get', key: 's/a' },
          { op: 'put', key: 's/a', value: { n: 5 } },
        ],
      } as const
      for (const attempt of ['first', 'retry']) {
        const { results } = await db.txn(request, { requestId: 'once' })
        assert.deepEqual((results[0] as { entry: { value: unknown } }).entry.value, { n: 4 }, attempt)
      }
      assert.ok((await db.revert({ key: 's/a', revision })).ok)
      assert.deepEqual(await db.get('s/a'), { n: 2 })
      const { changes } = await db.history({ key: 's/a' })
      assert.deepEqual(
        changes.map(({ value }) => value),
        [2, 5, 4, 3, 2].map((n) => ({ n })),
      )
      const found = await db
        .query({ prefix: 's/', where: { path: 'n', gte: 1 }, order: { by: 'n' } })
        .toArray()
      assert.deepEqual(
        found.map(({ value }) => value),
        [{ n: 1 }, { n: 2 }],
      )
      assert.equal(
        (await db.deleteWhere({ prefix: 's/', where: { path: 'n', eq: 1 }, dryRun: true })).matches,
        1,
      )
      assert.deepEqual(await (db as unknown as { scanned(): Promise<unknown> }).scanned(), [
        { n: 2 },
        { n: 1 },
      ])
    })

    test('a refused value ends a watch by the name of the plugin, after the changes before it', async (t) => {
      const { storeOf, refused } = await sealedNode(t)
      const db = await storeOf(kind)
      refused.set('lost', lostKey)
      for (const value of ['before', 'lost', 'after']) await db.put('s/a', value)
      const watch = db.watch({ after: 0 })
      assert.deepEqual(await changesOf(watch, 1), [['put', 'before', undefined]])
      const { details } = await fails(changesOf(watch, 1), 'PLUGIN_FAILED', /"sealing".*the key is lost/)
      assert.deepEqual([details?.['plugin'], details?.['key'], details?.['revision']], ['sealing', 's/a', 2])
      assert.deepEqual(await changesOf(db.watch({ after: 2 }), 1), [['put', 'after', undefined]])
    })

    test('a mirror recovers when a refused value is readable again, or replaced', async (t) => {
      const { storeOf, refused, seen } = await sealedNode(t)
      const db = await storeOf(kind)
      const mirror = await db.mirror({ prefix: 's/' })
      await mirror.reached((await db.put('s/a', false)).revision)
      const putRefused = async (value: string, error: () => Error): Promise<number> => {
        refused.set(value, error)
        const { revision } = await db.put('s/a', value)
        await until('the watch has ended', () => seen.includes(`s/a@${revision}`))
        return revision
      }
      const revision = await putRefused('late', () => new ConcordError('FORBIDDEN', 'not yet'))
      assert.equal(mirror.get('s/a'), false)
      refused.clear()
      await mirror.reached(revision)
      assert.equal(mirror.get('s/a'), 'late')
      await putRefused('lost', lostKey)
      await mirror.reached((await db.put('s/a', 'new')).revision)
      assert.deepEqual([mirror.get('s/a'), mirror.error], ['new', undefined])
    })
  })
}

describe('equal watches of different callers', () => {
  async function watchesOf(t: TestContext, options: object) {
    const { node, storeOf } = await sealedNode(t)
    const client = await storeOf('a client')
    const watches = ['ann', 'bob'].map((viewer) => client.watch({ ...options, viewer } as never))
    await Promise.all(watches.map((watch) => watch.next()))
    const next = (count: number): Promise<unknown[]> =>
      Promise.all(watches.map(async (watch) => (await changesOf(watch, count))[0]![1]))
    return { node, next }
  }

  test('get their own views, and share the changes that no tap concerns', async (t) => {
    const { node, next } = await watchesOf(t, {})
    const encode = t.mock.method(RecordCache.prototype, 'encode')
    await node.put('s/a', 'secret')
    assert.deepEqual(await next(1), ['secret for ann', 'secret for bob'])
    await node.put('plain', 1)
    assert.deepEqual(await next(1), [1, 1])
    const results = encode.mock.calls.map(({ result }) => result)
    assert.deepEqual([results.length, new Set(results).size], [2, 1])
  })

  test('get their own views of a batch that a heartbeat interrupts', async (t) => {
    const { node, next } = await watchesOf(t, { heartbeatMs: 100 })
    const resumes: (() => void)[] = []
    const isOver = t.mock.method(SharedTimeSlice.prototype, 'isOver', () => true)
    const whenRenewed = t.mock.method(SharedTimeSlice.prototype, 'whenRenewed', (fn: () => void) => {
      resumes.push(fn)
      return () => undefined
    })
    const keys = ['s/a', ...Array.from({ length: 300 }, (_, at) => `plain/${at}`)]
    await node.putMany(keys.map((key) => ({ key, value: 'secret' })))
    const reading = next(keys.length)
    // A watch asks to be resumed again after each heartbeat.
    await until('both watches have sent heartbeats', () => resumes.length >= 8)
    isOver.mock.restore()
    whenRenewed.mock.restore()
    for (const resume of resumes) resume()
    assert.deepEqual(await reading, ['secret for ann', 'secret for bob'])
  })
})

test('events, lines and long polls over HTTP have transformed values, and end at a refused one', async (t) => {
  const { node, refused } = await sealedNode(t)
  const { url, call } = apiOf(node)
  await node.put('s/a', false)
  const { data } = (await call('GET', '/api/v1/watch?after=0&wait=1m')).body
  assert.equal(data.batches[0].changes[0].value, false)
  refused.set('lost', lostKey)
  await node.put('s/a', 'lost')
  for (const accept of ['text/event-stream', 'application/x-ndjson']) {
    const response = await fetch(`${url}/api/v1/watch?after=0`, { headers: { accept } })
    assert.match(await response.text(), /"value":false.*PLUGIN_FAILED.*sealing/s, accept)
  }
  const before = await call('GET', '/api/v1/watch?after=0&wait=1m')
  assert.equal(before.body.data.revision, 1)
  assert.match((await call('GET', '/api/v1/watch?after=1&wait=1m')).text, /PLUGIN_FAILED.*sealing/s)
})

test('a refused value can be reverted', async (t) => {
  const { node, refused } = await sealedNode(t)
  const { revision } = await node.put('s/a', 'good')
  await node.put('s/a', 'lost')
  refused.set('lost', lostKey)
  await fails(node.history({ key: 's/a' }), 'PLUGIN_FAILED')
  assert.ok((await node.revert({ key: 's/a', revision })).ok)
  assert.equal(node.local.get('s/a'), 'good')
})

test('a refused value in the history hides neither newer nor older changes', async (t) => {
  const { node, storeOf, refused } = await sealedNode(t)
  const key = 's/a'
  await node.put(key, 'old')
  const { revision } = await node.put(key, 'lost')
  await node.put(key, 'new')
  refused.set('lost', lostKey)
  const valuesOf = ({ changes }: History) => changes.map(({ value }) => value)
  for (const db of [node, await storeOf('a client')]) {
    const page = await db.history({ key })
    assert.deepEqual(valuesOf(page), ['new'])
    const error = await fails(db.history({ key, before: page.next! }), 'PLUGIN_FAILED')
    assert.equal(error.details?.['revision'], revision)
    assert.deepEqual(valuesOf(await db.history({ key, before: revision })), ['old'])
  }

  await node.compactHistory({ revision })
  const last = await node.history({ key })
  assert.deepEqual([valuesOf(last), last.earliest, last.next], [['new'], undefined, null])
})

test('the dry run of a restore compares the values that a caller gets', async (t) => {
  const { node, storeOf, refused } = await sealedNode(t)
  const client = await storeOf('a client')
  for (const name of ['untouched', 'rewritten', 'changed', 'lost']) await node.put(`s/${name}`, name)
  const { name } = await node.backup.create()
  await node.put('s/rewritten', 'rewritten')
  await node.put('s/changed', 'other')
  await node.put('s/lost', 'other')
  refused.set('lost', lostKey)
  const request = { name, dryRun: true }
  assert.equal((await client.with({ viewer: 'ann' } as never).backup.restore(request)).changed, 2)
  assert.equal((await node.plugin('backup').restore(request, client, { signal: t.signal })).changed, 2)
  refused.clear()
  await node.backup.restore({ name })
  assert.equal(await node.get('s/changed'), 'changed')
})

test('an applied tap gets stored values, and readHooksOf converts them', async (t) => {
  const { node, applied } = await sealedNode(t)
  await node.put('s/applied', 1)
  assert.deepEqual(applied, [[{ sealed: 1, nonce: 0 }, 1]])
})
