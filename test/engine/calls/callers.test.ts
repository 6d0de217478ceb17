// The stack of an error contains the line of the application that made the call, and its message the key.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Concord, type Store, connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const bad = (() => 1) as never
const KEY = 'profile/ada'

/** Calls with invalid arguments; each error names the key. */
const WRONG: Readonly<Record<string, (db: Store) => Promise<unknown>>> = {
  put: (db) => db.put(KEY, { greet: bad }),
  'put with a ttl': (db) => db.put(KEY, 1, { ttl: -1 }),
  'put of a large value': (db) => db.put(KEY, 'x'.repeat(1_100_000)),
  putIf: (db) => db.putIf(KEY, bad, { ifAbsent: true }),
  putMany: (db) =>
    db.putMany([
      { key: 'other', value: 1 },
      { key: KEY, value: bad },
    ]),
  touch: (db) => db.touch(KEY, 'soon' as never),
  get: (db) => db.get(KEY, { consistency: 'fresh' as never }),
  getEntry: (db) => db.getEntry(KEY, { minRevision: -1 }),
  increment: (db) => db.increment(KEY, { by: 'one' as never }),
  txn: (db) => db.txn(async (tx) => tx.put(KEY, bad)),
  'txn as data': (db) => db.txn({ success: [{ op: 'put', key: KEY, value: bad }] }),
}

/** Calls that fail some time after they were made. */
const LATE: Readonly<Record<string, (db: Store) => Promise<unknown>>> = {
  'a read that waits for a revision': (db) => db.get(KEY, { minRevision: 1e6, timeoutMs: 5 }),
  'a read that is aborted': (db) => db.get(KEY, { minRevision: 1e6, signal: AbortSignal.timeout(5) }),
  'a request id that another call has': async (db) => {
    await db.put('a', 1, { requestId: 'r' })
    await db.put('a', 2, { requestId: 'r' })
  },
}

async function saveProfile(call: () => Promise<unknown>): Promise<void> {
  await call()
}

async function check(t: TestContext, db: Store): Promise<void> {
  for (const [name, call] of Object.entries({ ...WRONG, ...LATE })) {
    await t.test(name, async () => {
      const error = await rejection(saveProfile(() => call(db)))
      assert.match(error.stack!, /saveProfile|callers\.test/, error.stack)
      if (name in WRONG) assert.match(error.message, /"profile\/ada"/)
    })
  }
}

test('on a node', async (t) => check(t, await memoryNode(t)))

test('at a client', async (t) => {
  const dir = await temporary(t)
  const node: Concord = await fileNode(t, dir)
  const { dir: data } = (await node.status()).storage
  const client = await connect(data!)
  atEnd(t, () => client.close())
  await check(t, client)
})

test('of connect', async (t) => {
  for (const target of [join(await temporary(t), 'none'), 'http://127.0.0.1:1']) {
    const error = await rejection(saveProfile(() => connect(target)))
    assert.match(error.stack!, /saveProfile/, error.stack)
  }
})

test('Error.stackTraceLimit stays as the application has set it', async (t) => {
  const db = await memoryNode(t)
  const { stackTraceLimit } = Error
  t.after(() => {
    Error.stackTraceLimit = stackTraceLimit
  })
  Error.stackTraceLimit = 0
  assert.doesNotMatch((await rejection(db.put(KEY, bad))).stack!, /\n {4}at /)
  assert.equal(Error.stackTraceLimit, 0)
})
