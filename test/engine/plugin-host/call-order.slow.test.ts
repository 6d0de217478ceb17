// What a plugin's operations and methods get without any code of their own: their place among the writes of their caller, and
// their end before `close()`.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { pino } from 'pino'
import type { Context, MethodContext, OperationCall } from '../../../engine/plugin.ts'
import { type ConcordError, type Config, type Store, connect } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'
import { all, call, declared, nodeWith, pluginOf } from './surfaces.ts'

const RULE = { limit: 1000, window: 600 }
const writing = (run: (call: OperationCall) => unknown, more?: object) =>
  declared({ effect: 'write', touches: 'all', run, ...more })

/** Ends the call of `trial` that is running. */
let endTrial: (() => void) | undefined

const operations = {
  trial: writing(
    async ({ store }) => {
      const seen = await store.get('tried')
      await new Promise<void>((resolve) => (endTrial = resolve))
      return seen
    },
    { input: { dryRun: { type: 'boolean' } }, touches: () => [{ prefix: '' }] },
  ),
  double: writing(async ({ store }) => store.put('n', 2 * (await store.get<number>('n'))!)),
  twice: writing(async ({ store }) => {
    await store.put('n', -1)
    await store.put('n', -2)
  }),
  nested: writing(async ({ store }) => {
    await call(store, 'double')
    await store.limit('nested', RULE)
    await call(store, 'double')
  }),
}

const methods = {
  async steps({ store }: MethodContext) {
    await store.put('a', 1)
    await store.limit('steps', RULE)
    await store.put('b', 2)
  },
  async present({ store, onClose }: MethodContext) {
    await store.put('present', true)
    onClose(() => store.delete('present'))
  },
}

const sample = pluginOf(operations, 'sample', { methods })
const config = { use: [sample], plugins: { sample: true, coordination: true } } as Config

async function nodeIn(t: TestContext): Promise<{ node: Closable; dir: string; data: string }> {
  const dir = await temporary(t)
  return { node: await fileNode(t, dir, config), dir, data: join(dir, 'data') }
}

type Closable = Store & { close(): Promise<void> }

const KINDS: Record<string, (t: TestContext, dir: string) => Promise<Closable>> = {
  'open()': (t, dir) => fileNode(t, dir, config),
  shared: (_, dir) => openParty({ ...config, log: { level: 'silent' }, storage: { dir: join(dir, 'data') } }),
  async 'connect()'(t, dir) {
    await fileNode(t, dir, config)
    return connect(join(dir, 'data'), { use: [sample] })
  },
  async 'a lazy connect()'(t, dir) {
    await fileNode(t, dir, config)
    return connect(join(dir, 'data'), { use: [sample], lazy: true })
  },
}

for (const [name, openIn] of Object.entries(KINDS)) {
  describe(name, () => {
    const opened = async (t: TestContext, dir?: string): Promise<Closable> => {
      const db = await openIn(t, dir ?? (await temporary(t)))
      atEnd(t, () => db.close())
      return db
    }

    test('an operation sees the writes before it, and is followed by those after it', async (t) => {
      const db = await opened(t)
      await Promise.all([
        db.put('n', 1),
        call(db, 'double'),
        db.increment('n'),
        call(db, 'nested'),
        db.increment('n'),
      ])
      assert.equal(await db.get('n'), 13)
      for (const round of [1, 2]) {
        await Promise.all([call(db, 'twice'), db.put('n', round)])
        assert.equal(await db.get('n'), round)
      }
    })

    test('a dry run sees the writes before it, and holds up none', async (t) => {
      const db = await opened(t)
      endTrial = undefined
      const earlier = Promise.all([
        call(db, 'twice'),
        db.put('tried', 1),
        call(db, 'trial', { dryRun: true }),
      ])
      await until('the dry run has read', () => endTrial !== undefined)
      await Promise.all([db.put('tried', 2), call(db, 'double')])
      endTrial!()
      assert.equal((await earlier)[2], 1)
    })

    test('the first call of a method is not overtaken', async (t) => {
      const db = await opened(t)
      const value = { n: 1 }
      const calls = [db.limit('k', RULE), db.limits.reset({ key: 'k' }), db.put('k', value)] as const
      value.n++
      assert.deepEqual((await Promise.all(calls))[1], { reset: true })
      assert.deepEqual(await db.get('k'), { n: 1 })
    })

    test('close() finishes a transaction function, and writes with a condition on the value', async (t) => {
      const db = await opened(t)
      await db.putMany(['a', 'b', 'c'].map((key) => ({ key, value: 1 })))
      const [sum, put, deleted] = await Promise.all([
        db.txn((tx) => tx.increment('a')),
        db.putIf('b', 2, { expected: 1 }),
        db.deleteIf('c', { condition: (value) => value === 1 }),
        db.close(),
      ])
      assert.deepEqual([sum, put.ok, deleted.ok], [2, true, true])
    })

    test('close() finishes operations and methods of several steps, and the writes behind them', async (t) => {
      const db = await opened(t)
      const calls = Promise.all([db.put('n', 1), call(db, 'nested'), db.increment('n'), call(db, 'steps')])
      await Promise.all([db.close(), calls])
      assert.equal((await rejection(db.limit('k', RULE))).code, 'STOPPED')
    })
  })
}

test('close() runs an onClose function that a method adds meanwhile', async (t) => {
  const { node, data } = await nodeIn(t)
  const db = await connect(data, { use: [sample] })
  await Promise.all([call(db, 'present'), db.close()])
  assert.equal(await node.get('present'), undefined)
})

describe('an operation that waits', () => {
  async function waiting(t: TestContext) {
    const gate = Promise.withResolvers<void>()
    const begun = Promise.withResolvers<void>()
    const wait = writing(() => {
      begun.resolve()
      return gate.promise
    })
    const dir = await temporary(t)
    const node = await fileNode(t, dir, { use: [pluginOf({ wait })], plugins: { sample: true } } as Config)
    atEnd(t, async () => gate.resolve())
    return { node, data: join(dir, 'data'), begun: begun.promise, end: gate.resolve }
  }

  test('holds up no other client, and no read', async (t) => {
    stopSystemClock(t)
    const { node, data, begun, end } = await waiting(t)
    const [one, other] = [await connect(data), await connect(data)]
    atEnd(t, () => Promise.all([one.close(), other.close()]))
    const calls = Promise.all([call(one, 'wait'), one.put('k', 'last')])
    await begun
    await Promise.all([other.put('k', 'early'), node.put('k', 'early')])
    assert.equal(await one.get('k'), 'early')
    end()
    await calls
    assert.equal(await one.get('k'), 'last')
  })

  test('lets the writes behind it end at their deadline and by their signal, without effect', async (t) => {
    const clock = stopSystemClock(t)
    const { node, begun, end } = await waiting(t)
    const caller = new AbortController()
    const waited = call(node, 'wait')
    const ends = [node.put('k', 1, { timeoutMs: 50 }), node.put('k', 2, { signal: caller.signal })].map(
      rejection,
    )
    await begun
    caller.abort()
    await clock.advance(50)
    const [late, aborted] = (await Promise.all(ends)) as ConcordError[]
    assert.deepEqual(
      [late!.code, late!.outcome, aborted!.name, aborted!.outcome],
      ['TIMEOUT', 'not-applied', 'AbortError', 'not-applied'],
    )
    end()
    await waited
    assert.equal(await node.get('k'), undefined)
  })
})

test("an operation that awaits a write of its keys through its caller's store fails, unless it is pipelined", async (t) => {
  const clock = stopSystemClock(t)
  const run = async () => {
    await db.get('k')
    await db.increment('k', { timeoutMs: 50 })
  }
  const db: Store = await nodeWith(t, {
    outer: writing(run),
    pipelined: writing(run, { order: 'pipelined' }),
  })
  let error: { readonly code?: string } | undefined
  void rejection(call(db, 'outer')).then((reason) => (error = reason))
  while ((await db.get('k', { consistency: 'strong' })) === undefined && error === undefined)
    await clock.advance(50)
  assert.equal(error?.code, 'TIMEOUT')
  await call(db, 'pipelined')
  assert.equal(await db.get('k'), 1)
})

test('the node logs once which operation has used more than it declares', async (t) => {
  const lines: string[] = []
  const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(JSON.parse(line).msg) })
  const single = writing(({ store }) => store.put('n', 1), { order: 'pipelined' })
  const wrong = { ...operations.double, touches: () => [{ key: 'n', isRead: true }] }
  const unread = writing(({ store }) => store.get('n'), { touches: () => [] })
  const right = { ...operations.double, touches: () => [{ prefix: 'n' }] }
  const db = await nodeWith(t, { ...operations, single, wrong, unread, right }, { log: { logger } })
  lines.length = 0
  await call(db, 'twice')
  for (const name of ['single', 'right', 'double', 'double', 'wrong', 'wrong', 'unread'])
    await Promise.all([call(db, name), db.put('k', 1)])
  assert.equal(lines.length, 2)
  assert.match(lines[0]!, /^wrong has used a key that its "touches" does not list/)
  assert.match(lines[1]!, /^unread has used a key/)
})

test('an operation that writes is refused without touches, and the error shows the lines to choose from', () => {
  const input = { count: { type: 'integer' }, name: { type: 'string' } }
  const define = (more: object) =>
    pluginOf({ bad: { summary: 's', access: 'public', effect: 'write', input, run() {}, ...more } })
  assert.throws(() => define({}), {
    code: 'PLUGIN_INVALID',
    message:
      /bad\.touches.*\[\{ key: input\.name \}\].*space: 'sample'.*touches: 'all'.*timeoutMs.*stream: true/s,
  })
  for (const more of [{ touches: 'all' }, { timeoutMs: 60_000 }, { stream: true }, { passes: 'all' }])
    define(more)
})

test('an invalid declaration names its field, and holds up no write', async (t) => {
  assert.throws(() => pluginOf({ bad: writing(() => 1, { touches: [] }) }), /bad\.touches.*Add one of/)
  for (const order of ['exclusive', () => 'pipelined'])
    assert.throws(() => pluginOf({ bad: writing(() => 1, { order }) }), /bad\.order.*pipelined/)
  assert.throws(
    () => pluginOf({ bad: writing(() => 1, { touches: () => [], timeoutMs: 9000 }) }),
    /bad\.touches.*timeoutMs/,
  )
  let touches: unknown
  const db = await nodeWith(t, {
    bad: writing(() => 1, { touches: () => touches }),
    throws: writing(() => 1, { touches: () => JSON.parse('[') }),
  })
  for (touches of [
    undefined,
    ['k'],
    [{}],
    [{ key: 1 }],
    [{ key: 'k', prefix: '' }],
    [{ key: 'k', read: true }],
  ])
    await assert.rejects(call(db, 'bad'), { code: 'PLUGIN_INVALID', message: /bad\.touches.*a list of/ })
  await assert.rejects(call(db, 'throws'), { code: 'PLUGIN_FAILED', outcome: 'not-applied' })
  await db.put('k', 1)
})

test('close() finishes a put that waits for a hook', async (t) => {
  const setup = ({ hooks }: Context) => hooks.write.tap(() => setTimeout(20, undefined))
  const db = await nodeWith(t, {}, {
    use: [pluginOf({}, 'slow', { setup })],
    plugins: { slow: true },
  } as Config)
  assert.deepEqual((await Promise.all([db.put('k', 1), db.close()]))[0], { revision: 1 })
})

test('changes of roles keep their order among themselves and the puts', async (t) => {
  const node = await nodeWith(t, {}, { plugins: { auth: true } })
  const db = node.with({ token: (await node.plugin('auth').bootstrap()).token })
  const grants = [{ prefix: 'a/', permissions: ['read'] }] as const
  const create = (name: string) => db.roles.create({ name, grants })
  const [, , , removal, after] = await Promise.all([
    db.put('k', 1),
    create('a'),
    create('b'),
    db.roles.delete({ role: 'a' }),
    db.put('k', 2),
  ])
  assert.deepEqual([removal.deleted, after.revision], [true, (await db.status()).revision])
})

test('the writes that wait for an operation have a bound', async (t) => {
  const db = await nodeWith(t, operations, { limits: { queueBytes: 32 * 2 ** 20 } })
  const value = new Uint8Array(2 ** 19)
  const calls = [call(db, 'twice'), ...Array.from({ length: 140 }, () => db.put('k', value))]
  const refusal = await rejection(calls.at(-1)!)
  assert.match(refusal.message, /too many writes wait for an earlier operation/)
  await Promise.allSettled(calls)
})

test('the operations that wait for each other have a bound, which is free again afterwards', async (t) => {
  const keep = writing(({ store }) => store.increment('n'), { input: { value: { type: 'value' } } })
  const db = await nodeWith(t, { keep }, { limits: { queueBytes: 32 * 2 ** 20 } })
  const value = new Uint8Array(2 ** 19)
  const burst = (length: number) => Array.from({ length }, () => call(db, 'keep', { value }))
  const outcomes = await Promise.allSettled(burst(140))
  const accepted = outcomes.findIndex(({ status }) => status === 'rejected')
  assert.ok(accepted > 100, `${accepted} were accepted`)
  assert.equal((outcomes.at(-1) as PromiseRejectedResult).reason.code, 'OVERLOADED')
  await Promise.all(burst(100))
  assert.equal(await db.get('n'), accepted + 100)
})

test('an operation with a place may try a lock, but only one without a place may wait for it', async (t) => {
  const locking =
    (options: object) =>
    ({ store }: OperationCall) =>
      store.lock('a', options, () => 'held')
  const locks = {
    waiting: writing(locking({})),
    nesting: writing(({ store }) => call(store, 'long')),
    trying: writing(locking({ waitMs: 0 })),
    long: declared({ effect: 'write', timeoutMs: 60_000, run: locking({}) }),
  }
  const db = await nodeWith(t, locks, { plugins: { coordination: true } })
  for (const name of ['waiting', 'nesting'])
    assert.match((await rejection(call(db, name))).message, /Replace touches with timeoutMs/)
  assert.equal(await call(db, 'trying'), 'held')
  const lock = await db.lock('a')
  const [result] = await Promise.all([call(db, 'long'), lock.release()])
  assert.equal(result, 'held')
})

test('limits, locks and pipelined operations share entries of the log with the puts between them', async (t) => {
  const add = writing(({ store }) => store.increment('n'), {
    order: 'pipelined',
    touches: () => [{ key: 'n' }],
  })
  const db = await nodeWith(t, { add }, { plugins: { coordination: true } })
  const round = (at: number): Promise<unknown>[] => [
    db.limit('k', RULE),
    db.put('k', at),
    db.lock(`lock-${at}`),
    call(db, 'add'),
  ]
  await Promise.all(round(-1))
  const entries = async (): Promise<number> => (await db.status()).stateHash.index
  const before = await entries()
  await Promise.all(Array.from({ length: 100 }, (_, at) => round(at)).flat())
  const written = (await entries()) - before
  assert.ok(written < 10, `${written} entries`)
})

test('two clients that delete the same prefixes in opposite order do not wait for each other', async (t) => {
  // No time limit could end such a wait.
  stopSystemClock(t)
  const dir = await temporary(t)
  await fileNode(t, dir, { plugins: { query: true } })
  const [one, other] = [await connect(join(dir, 'data')), await connect(join(dir, 'data'))]
  atEnd(t, () => Promise.all([one.close(), other.close()]))
  await one.putMany(['x/0', 'y/0'].map((key) => ({ key, value: 1 })))
  const calls = (db: Store, ...prefixes: string[]) => [
    db.put(`${prefixes[0]}1`, 1),
    ...prefixes.map((prefix) => db.deleteWhere({ prefix })),
  ]
  await Promise.all([...calls(one, 'x/', 'y/'), ...calls(other, 'y/', 'x/')])
  assert.deepEqual(await all(one.entries()), [])
})

test('an operation on all keys counts alike in every form of its function, whose text is never read', async (t) => {
  type Counting = OperationCall<(key: string) => number>
  const forms = {
    plain: ({ space, service }: Counting) => space.put('plain', service('plain')),
    renamed: ({ space: a, service: b }: Counting) => a.put('renamed', b('renamed')),
    async: async ({ space, service }: Counting) => space.put('async', service('async')),
  }
  const texts = Object.values(forms).map((run) => t.mock.method(run as { toString(): string }, 'toString'))
  const counting = Object.entries(forms).map(([name, run]) => [name, writing(run as never)])
  let next!: Counting['service']
  const setup = ({ space }: Context) => (next = (key) => (space.local.get<number>(key) ?? 0) + 1)
  const use = [pluginOf(Object.fromEntries(counting), 'counts', { setup })]
  stopSystemClock(t)
  const db = await nodeWith(t, {}, { use, plugins: { counts: true } } as Config)
  for (const name of Object.keys(forms)) {
    await Promise.all(Array.from({ length: 20 }, () => call(db, name)))
    assert.equal(next(name), 21, name)
  }
  for (const { mock } of texts) assert.equal(mock.callCount(), 0)
})

test("a client's burst of an operation keeps its order beyond the client's window", async (t) => {
  stopSystemClock(t)
  const add = writing(async ({ store }) => store.put('n', ((await store.get<number>('n')) ?? 0) + 1), {
    touches: () => [{ key: 'n' }],
  })
  const use = [pluginOf({ add })]
  const dir = await temporary(t)
  await fileNode(t, dir, { use, plugins: { sample: true } } as Config)
  const db = await connect(join(dir, 'data'), { use })
  atEnd(t, () => db.close())
  await Promise.all(
    Array.from({ length: 1500 }, (_, n) => (n % 50 === 0 ? call(db, 'add') : db.increment('n'))),
  )
  assert.equal(await db.get('n'), 1500)
})
