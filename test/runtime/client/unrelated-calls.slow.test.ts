// The calls of other requests neither make a transaction function run again, nor prevent the retry of a `putIf`.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { type Remote, connect } from '../../../runtime/index.ts'
import { KIND, type Message } from '../../../runtime/protocol/frames.ts'
import { failureOf } from '../../../runtime/protocol/messages.ts'
import { RawClient, clientOf, fakeNode, socketOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

type Db = Remote & { slowPut(input: { key: string }): Promise<unknown> }
type Call = (db: Db) => Promise<unknown>

/** A node on which `slowPut`, the deletion of `slow/1` and each put of 'slow' wait until `resume` is called. */
async function slowNode(t: TestContext) {
  let gate = Promise.withResolvers<void>()
  const resume = (): void => gate.resolve()
  const pause = (): void => void (gate = Promise.withResolvers())
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks }) {
      hooks.write.tap(({ writes: [write] }) =>
        (write?.op === 'put' ? write.value === 'slow' : write?.key === 'slow/1') ? gate.promise : undefined,
      )
    },
    operations: {
      slowPut: operation({
        summary: 'put a key, slowly',
        input: { key: { type: 'string', description: 'the key' } },
        access: 'store',
        effect: 'write',
        touches: ({ key }) => [{ key }],
        run: (call, { key }) => gate.promise.then(() => call.store.put(key, 'slow')),
      }),
    },
  })
  const dir = await temporary(t)
  const plugins = { slow: true, query: true, coordination: true, cache: true, 'event-stream': true }
  const node = await fileNode(t, dir, { use: [slow], plugins })
  atEnd(t, async () => resume())
  return { node, dataDir: join(dir, 'data'), resume, pause }
}

const limit: Call = (db) => db.limit('visitor', { limit: 1_000_000, window: 60 })

// ------------------------------------------------------------------------------------------ transactions

const manyPuts: Call = (db) => Promise.all(Array.from({ length: 300 }, (_, n) => db.put(`x/${n}`, 'slow')))

for (const kind of ['the process', 'a client']) {
  const start = async (t: TestContext) => {
    const { node, dataDir, resume, pause } = await slowNode(t)
    const db = (kind === 'a client' ? await clientOf(t, dataDir) : node) as unknown as Db
    const reset = () => node.putMany(['a', 'slow/1', 'b'].map((key) => ({ key, value: 'old' }))).then(pause)
    return { node, db, resume, reset }
  }

  test(`in ${kind}, a function that only reads is not run again because of unrelated calls`, async (t) => {
    const { db, resume, reset } = await start(t)
    // A run is repeated once if the keys of the earlier calls are unknown, or too many to remember.
    const earlierCalls: [name: string, Call, mostRuns: number][] = [
      ['a limit', limit, 1],
      ['a postponed put', () => db.put('other', 'slow'), 1],
      ['a deletion of another prefix', () => db.deleteWhere({ prefix: 'slow/' }), 1],
      ["an application's operation", () => db.slowPut({ key: 'other' }), kind === 'a client' ? 2 : 1],
      ['300 postponed puts', manyPuts, 2],
    ]
    for (const [name, call, mostRuns] of earlierCalls) {
      await reset()
      const calls = [call(db)]
      let runs = 0
      const [a, b] = await db.txn(async (tx) => {
        assert.ok(++runs <= mostRuns, name)
        const first = await tx.get('a')
        await db.putMany(['a', 'b'].map((key) => ({ key, value: runs })))
        calls.push(limit(db))
        return [first, await tx.get('b')]
      })
      assert.equal(a, b, name)
      resume()
      await Promise.all(calls)
    }
  })

  test(`in ${kind}, a stale run sees an earlier write that ends before or during its read`, async (t) => {
    const { node, db, resume, reset } = await start(t)
    const earlierWrites: [name: string, Call, value: string | undefined][] = [
      ['a put', () => db.put('slow/1', 'slow'), 'slow'],
      ['a put among 300', () => Promise.all([manyPuts(db), db.put('slow/1', 'slow')]), 'slow'],
      ['a deletion of a prefix', () => db.deleteWhere({ prefix: 'slow/' }), undefined],
      ['an operation', () => db.slowPut({ key: 'slow/1' }), 'slow'],
    ]
    for (const [name, write, value] of earlierWrites) {
      for (const endsBeforeRead of [true, false]) {
        await reset()
        const written = write(db)
        const seen = await db.txn(async (tx) => {
          await tx.get('a')
          await node.put('a', 'new')
          setImmediate(resume)
          if (endsBeforeRead) await written
          return tx.get('slow/1')
        })
        assert.equal(seen, value, name)
        await written
      }
    }
  })
}

test("a client's read does not wait for a later write because a limit was in progress", async (t) => {
  const { dataDir, resume } = await slowNode(t)
  const db = (await clientOf(t, dataDir)) as Db
  const calls = [db['limits'].take({ key: 'visitor', limit: 10, window: 60 }) as Promise<unknown>]
  const seen = db.txn((tx) => {
    calls.push(db.put('a', 'slow'))
    return tx.get('a')
  })
  assert.equal(await seen, undefined)
  resume()
  await Promise.all(calls)
})

test("a client's third commit passes later writes, although an unrelated earlier write is slow", async (t) => {
  const { node, dataDir, resume } = await slowNode(t)
  const db = await clientOf(t, dataDir)
  await node.put('a', 0)
  const calls: Promise<unknown>[] = [db.put('other', 'slow')]
  let runs = 0
  await db.txn(async (tx) => {
    await tx.get('a')
    if (++runs < 3) await node.increment('a')
    // The `putIf` holds the key `b` while it waits for the slow put, because of its guard.
    else
      calls.push(
        db.putIf('b', 1, { expected: 0, guard: { key: 'other', createRevision: 1 } }).catch(() => {}),
      )
    tx.put('b', runs)
  })
  assert.equal(runs, 3)
  resume()
  await Promise.all(calls)
})

// ------------------------------------------------------------------------------------------ retries

/**
 * Makes a conditional write of `job/1`, and then a later call. The node answers neither, or only the later call, and
 * drops the connection. Resolves with whether the client has repeated the conditional write.
 */
async function isRepeated(t: TestContext, hello: object, first: Call, later: Call, isLaterApplied: boolean) {
  let attempts = 0
  let drop: (() => void) | undefined
  const answer = ({ kind, id, head }: Message, end: () => void, say: (message: Partial<Message>) => void) => {
    if (kind !== KIND.request) return
    const { method, name, options } = Object(head)
    const succeed = (result: object): void => say({ kind: KIND.answer, id, head: result })
    if (options?.requestId === 'first') return ++attempts > 1 ? succeed({ ok: true, revision: 1 }) : undefined
    if (method === 'status') return succeed({})
    if (drop !== undefined && name?.startsWith('caches.') === true) return succeed({ result: null })
    if (drop !== undefined)
      return say({ kind: KIND.failure, id, head: failureOf(new ConcordError('FORBIDDEN', 'no')) })
    if (isLaterApplied) succeed({ result: null, succeeded: true, results: [] })
    drop = end
  }
  await using db = await connect(await fakeNode(t, answer, undefined, hello), { lazy: true, shutdownMs: 0 })
  await db.ready()
  const conditional = first(db as Db).catch((error: ConcordError) => assert.equal(error.outcome, 'unknown'))
  later(db as Db).catch(() => undefined)
  await until('the later call arrives', () => drop !== undefined)
  await db.status()
  drop!()
  await conditional
  return attempts > 1
}

const publish: Call = (db) => db.publish('news', 1)
const release: Call = (db) => db['locks'].release({ name: 'report', id: 'ticket' })
const unregister: Call = (db) => db.delete('services/web/1')

const UNRELATED: Record<string, Call> = {
  limit,
  cache: (db) => db.cache('pages', { ttl: 60 }).set('job/1', 1),
  lock: (db) => db.lock('job', () => {}),
  put: (db) => db.put('job/2', 1),
  putMany: (db) => db.putMany([{ key: 'job/2', value: 1 }]),
  deleteMany: (db) => db.deleteMany(['job/2', 'job/10']),
  txn: (db) =>
    db.txn({ compare: [{ key: 'job/3', revision: 0 }], success: [{ op: 'delete', key: 'job/2' }] }),
  function: (db) => db.txn((tx) => tx.put('job/2', 1)),
  prefix: (db) => db.deleteWhere({ prefix: 'session/' }),
  glob: (db) => db.deleteWhere({ glob: 'job/2*' }),
  range: (db) => db.deleteWhere({ range: ['job/20', 'job/29'] }),
  revert: (db) => db.revert({ key: 'job/2', revision: 1 }),
}

const RELATED: Record<string, Call> = {
  put: (db) => db.put('job/1', 1),
  putIf: (db) => db.putIf('job/1', 1, { ifAbsent: true }),
  putMany: (db) => db.putMany(['job/2', 'job/1'].map((key) => ({ key, value: 1 }))),
  deleteMany: (db) => db.deleteMany(['job/2', 'job/1']),
  touchMany: (db) => db.touchMany([{ key: 'job/1', ttl: 1 }]),
  failure: (db) => db.txn({ success: [], failure: [{ op: 'delete', key: 'job/1' }] }),
  compare: (db) =>
    db.txn({ compare: [{ key: 'job/1', revision: 0 }], success: [{ op: 'delete', key: 'x' }] }),
  guard: (db) => db.put('x', 1, { guard: { key: 'job/1', createRevision: 1 } }),
  function: (db) => db.txn((tx) => tx.put('job/1', 1)),
  prefix: (db) => db.deleteWhere({ prefix: 'job/' }),
  glob: (db) => db.deleteWhere({ glob: 'j*/1' }),
  range: (db) => db.deleteWhere({ range: ['job/0', 'job/9'] }),
  filter: (db) => db.deleteWhere({ suffix: '/1' }),
  revert: (db) => db.revert({ key: 'job/1', revision: 1 }),
  operation: (db) => db.slowPut({ key: 'job/1' }),
}

const requestId = 'first'
const CONDITIONAL: [name: string, Call, comparesValue: boolean][] = [
  ['deleteIf with expected', (db) => db.deleteIf('job/1', { expected: 0, requestId }), true],
  ['putIf with ifAbsent', (db) => db.putIf('job/1', 1, { ifAbsent: true, requestId }), false],
]

for (const [name, first, comparesValue] of CONDITIONAL) {
  test(`a lost ${name} is repeated, unless it would pass a related call`, async (t) => {
    const { dataDir } = await slowNode(t)
    const hello = (await new RawClient(t, await socketOf(dataDir)).sendHello()).head as object
    for (const isApplied of [false, true]) {
      const check = async (calls: Record<string, Call>, expected: boolean): Promise<void> => {
        const checks = Object.entries(calls).map(async ([laterName, later]) =>
          assert.equal(await isRepeated(t, hello, first, later, isApplied), expected, laterName),
        )
        await Promise.all(checks)
      }
      // A request id records the result of `ifAbsent`, but such a write must not come after a message or a release.
      const isRecorded = !comparesValue && !isApplied
      await check(UNRELATED, true)
      await check(RELATED, isRecorded)
      await check({ publish, release, unregister }, comparesValue || isRecorded)
    }
  })
}
