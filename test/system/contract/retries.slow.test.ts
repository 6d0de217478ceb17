/** A retry with the same request id gets the first result: every call that takes one, after everything that may come between. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { clusterOperations } from '../../../engine/calls/store/cluster-operations.ts'
import { keyOperations } from '../../../engine/calls/store/key-operations.ts'
import { TokenUse } from '../../../plugins/auth/token-use.ts'
import { builtins } from '../../../plugins/index.ts'
import { type Concord, type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { until } from '../../support/until.ts'

/** `key` and `${key}/2` to `/3` hold the number 1, since `revision`. */
interface Attempt {
  readonly key: string
  readonly revision: number
  readonly options: { readonly requestId: string }
}
type Call = (db: Store, attempt: Attempt) => Promise<unknown>

/** Above the lowest `limits.valueBytes`, and compressible. */
const large = (): { text: string; bytes: Buffer } => ({ text: 'x'.repeat(3000), bytes: Buffer.from('hi') })
const three = (key: string): string[] => [key, `${key}/2`, `${key}/3`]
const isOne = (value: unknown): boolean => value === 1
const ofOrders = (db: Store): Record<'place' | 'note', (input: object) => Promise<unknown>> =>
  (db as unknown as { orders: never }).orders
const ofPubsub = (db: Store): Record<'publish', (input: object) => Promise<unknown>> =>
  (db as unknown as { pubsub: never }).pubsub

/** By the name of the operation, and after a space its form. */
const CALLS: Readonly<Record<string, Call>> = {
  put: (db, { key, options }) => db.put(key, large(), { ...options, ttl: 3600 }),
  'put of a text': (db, { key, options }) => db.put(key, large().text, options),
  delete: (db, { key, options }) => db.delete(key, options),
  touch: (db, { key, options }) => db.touch(key, 3600, options),
  increment: (db, { key, options }) => db.increment(key, { ...options, by: 2 }),
  'putIf ifRevision': (db, { key, revision, options }) =>
    db.putIf(key, large(), { ...options, ifRevision: revision }),
  'putIf ifAbsent': (db, { key, options }) => db.putIf(`${key}/new`, large(), { ...options, ifAbsent: true }),
  'putIf expected': (db, { key, options }) => db.putIf(key, large(), { ...options, expected: 1 }),
  'putIf condition': (db, { key, options }) =>
    db.putIf(key, large(), { ...options, condition: isOne, ttl: 3600 }),
  'deleteIf ifRevision': (db, { key, revision, options }) =>
    db.deleteIf(key, { ...options, ifRevision: revision }),
  'deleteIf expected': (db, { key, options }) => db.deleteIf(key, { ...options, expected: 1 }),
  'deleteIf condition': (db, { key, options }) => db.deleteIf(key, { ...options, condition: isOne }),
  putMany: (db, { key, options }) =>
    db.putMany(
      three(key).map((one) => ({ key: one, value: large() })),
      options,
    ),
  deleteMany: (db, { key, options }) => db.deleteMany(three(key), options),
  touchMany: (db, { key, options }) =>
    db.touchMany(
      three(key).map((one) => ({ key: one, ttl: 3600 })),
      options,
    ),
  txn: (db, { key, revision, options }) =>
    db.txn(
      {
        compare: [{ key, revision }],
        success: [
          { op: 'get', key },
          { op: 'put', key, value: large() },
          { op: 'increment', key: `${key}/2` },
        ],
      },
      options,
    ),
  'txn that fails': (db, { key, options }) =>
    db.txn(
      { compare: [{ key, revision: 0 }], success: [], failure: [{ op: 'put', key, value: large() }] },
      options,
    ),
  revert: (db, { key, revision, options }) => db.revert({ key, revision, ...options }),
  'revert ifRevision': (db, { key, revision, options }) =>
    db.revert({ key, revision, ifRevision: revision, ...options }),
  'limits.take': (db, { key, options }) => db.limit(key, { limit: 5, window: 3600, ...options }),
  'limits.count': (db, { key, options }) => db.limits.count({ key, by: 1, ttl: 3600, ...options }),
  'limits.reset': (db, { key, options }) => db.resetLimit(`${key}/counted`, options),
  'pubsub.publish': (db, { key, options }) =>
    ofPubsub(db).publish({ channel: key, message: large(), ...options }),
  'orders.place': (db, { key, options }) => ofOrders(db).place({ key, ...options }),
  'orders.note': (db, { key, options }) => ofOrders(db).note({ key, ...options }),
}

/** By method and path: the headers and body of a request about `key`. */
const ROUTES: Readonly<Record<string, (attempt: Attempt) => { body?: unknown; headers?: object }>> = {
  'PUT /kv/{key}': () => ({ body: { value: large().text } }),
  'PUT /kv': () => ({ body: { value: large().text }, headers: { 'if-match': '*' } }),
  'DELETE /kv/{key}': () => ({}),
  'DELETE /kv': ({ revision }) => ({ headers: { 'if-match': `"${revision}"` } }),
  'POST /kv/{key}/touch': () => ({ body: { ttl: 3600 } }),
  'POST /kv/bulk': ({ key }) => ({
    body: { operations: three(key).map((one) => ({ key: one, value: [2] })) },
  }),
  'POST /kv/bulk/touch': ({ key }) => ({
    body: { operations: three(key).map((one) => ({ key: one, ttl: 3600 })) },
  }),
  'POST /kv/bulk/delete': ({ key }) => ({ body: { keys: three(key) } }),
  'POST /txn': ({ key }) => ({ body: { success: three(key).map((one) => ({ op: 'increment', key: one })) } }),
  'POST /revert': ({ key, revision }) => ({ body: { key, revision } }),
  'POST /limits/take': ({ key }) => ({ body: { key, limit: 5, window: 3600 } }),
  'POST /limits/count': ({ key }) => ({ body: { key, by: 1, ttl: 3600 } }),
  'POST /limits/reset': ({ key }) => ({ body: { key: `${key}/counted` } }),
  'POST /publish': ({ key }) => ({ body: { channel: key, message: large().text } }),
  'POST /orders/place': ({ key }) => ({ body: { key } }),
  'POST /orders/note': ({ key }) => ({ body: { key } }),
}

/** Operations of a third party. `place` checks something that its own write changes, and invents a value. */
const orders = definePlugin({
  name: 'orders',
  version: '1.0.0',
  apiVersion: 1,
  setup() {},
  operations: {
    'orders.place': operation({
      summary: 'replace the number 1 by an id',
      input: { key: { type: 'string' } },
      access: 'store',
      effect: 'write',
      touches: ({ key }) => [{ key }],
      requestId: true,
      async run(call, { key }) {
        const first = await call.firstResult()
        if (first !== undefined) return { revision: first.revision }
        assert.equal(await call.store.get(key), 1)
        return call.store.put(key, randomUUID(), { requestId: call.requestId })
      },
    }),
    'orders.note': operation({
      summary: 'write to the space of the plugin',
      input: { key: { type: 'string' } },
      access: 'store',
      effect: 'write',
      touches: ({ key }) => [{ space: 'orders', key }],
      requestId: true,
      run: ({ space, requestId }, { key }) => space.put(key, large().text, { requestId }),
    }),
  },
})

let isFrozen = false
/** Gives other bytes for every attempt, as encryption does. Numbers stay, for `increment`. */
const sealing = definePlugin({
  name: 'sealing',
  version: '1.0.0',
  apiVersion: 1,
  setup({ hooks }) {
    hooks.write.tap(({ writes }) => {
      if (isFrozen) throw new Error('frozen')
      return {
        writes: writes.map((one) =>
          one.op === 'put' && typeof one.value !== 'number'
            ? { ...one, value: { nonce: randomUUID(), sealed: one.value } }
            : one,
        ),
      }
    })
    hooks.read.tap((value) => (value as { readonly sealed?: unknown } | null)?.sealed)
  },
})

const token = `sk_concord_${'t'.repeat(32)}`
const PLUGINS = { coordination: true, orders: true, 'event-stream': { retainBytes: 65_536, retainMs: 0 } }

interface Changes {
  readonly limits?: Config['limits']
  readonly plugins?: object
}

/** A node that a test can start again with another config. */
class Subject {
  node!: Concord
  client!: Store & { close(): Promise<void> }
  readonly #dir: string

  constructor(dir: string) {
    this.#dir = dir
  }

  static async start(t: TestContext, changes: Changes = {}): Promise<Subject> {
    const subject = new Subject(await mkdtemp(join(tmpdir(), 'concord-test-')))
    t.after(async () => {
      isFrozen = false
      await subject.#close()
      await rm(subject.#dir, { recursive: true, force: true })
    })
    await subject.restart(changes)
    return subject
  }

  get db(): Store {
    return this.node.with({ token })
  }

  async restart({ limits, plugins }: Changes = {}): Promise<void> {
    await this.#close()
    const always = { auth: { bootstrapToken: token }, backup: true, http: { port: 0, docs: false } }
    this.node = await open({
      storage: { dir: this.#dir, fsync: 'never' },
      log: { level: 'silent' },
      timeoutMs: 60_000,
      limits,
      use: [orders, sealing],
      plugins: { ...PLUGINS, ...always, sealing: false, ...plugins },
    } as Config)
    await until('the token exists', () => this.db.status().catch(() => undefined))
    this.client = await connect(this.#dir, { token, timeoutMs: 60_000 })
  }

  async #close(): Promise<void> {
    await this.client?.close()
    await this.node?.close()
  }

  async request(route: string, attempt: Attempt): Promise<unknown> {
    const [method, path] = route.split(' ') as [string, string]
    const { body, headers } = ROUTES[route]!(attempt)
    const key = encodeURIComponent(attempt.key)
    const query = path === '/kv' ? `?key=${key}` : ''
    const response = await fetch(
      `${this.node.plugin('http').url}/api/v1${path.replace('{key}', key)}${query}`,
      {
        method,
        headers: {
          ...headers,
          connection: 'close',
          authorization: `Bearer ${token}`,
          'idempotency-key': attempt.options.requestId,
          ...(body !== undefined && { 'content-type': 'application/json' }),
        },
        ...(body !== undefined && { body: JSON.stringify(body) }),
      },
    )
    const { data, error } = (await response.json()) as { data?: unknown; error?: unknown }
    return data ?? assert.fail(`${route}: ${JSON.stringify(error)}`)
  }
}

async function prepare(db: Store, name: string): Promise<Attempt> {
  const key = `k/${name}`
  await db.limit(`${key}/counted`, { limit: 5, window: 3600 })
  const [{ revision } = assert.fail()] = await db.putMany(three(key).map((one) => ({ key: one, value: 1 })))
  return { key, revision, options: { requestId: name } }
}

async function eachKey(db: Store, change: (key: string) => Promise<unknown>): Promise<void> {
  await Promise.all((await db.entries({ prefix: 'k/' }).toArray()).map(({ key }) => change(key)))
}
const deleteAll = ({ db }: Subject): Promise<void> => eachKey(db, (key) => db.delete(key))

/** Writes ever smaller values or counters until none fits. */
async function fill(
  write: (at: number, bytes: number) => Promise<unknown>,
  sizes: readonly number[],
): Promise<void> {
  let at = 0
  for (const bytes of sizes) {
    await assert.rejects(
      async () => {
        for (;;) await write(at++, bytes)
      },
      { code: 'MEMORY_FULL' },
    )
  }
}

interface Event {
  /** The calls whose results have values that the event must make unreadable. */
  readonly deletes?: RegExp
  readonly before?: Changes
  readonly happen: (subject: Subject, backup: string) => Promise<unknown>
}

const SEALED = { plugins: { sealing: true } }
const COMPRESSED = { plugins: { compression: true } }

const EVENTS: Readonly<Record<string, Event>> = {
  'the keys have changed': { happen: ({ db }) => eachKey(db, (key) => db.put(key, 'y'.repeat(70_000))) },
  'the keys were deleted': { happen: deleteAll },
  'the keys have expired': {
    async happen({ db }) {
      await eachKey(db, (key) => db.touch(key, 0.001))
      await until('all have expired', async () => (await db.entries({ prefix: 'k/' }).toArray()).length === 0)
    },
  },
  'the history was compacted': {
    happen: ({ db }) => db.compactHistory(),
    deletes: /^txn (?:that fails )?\d$/,
  },
  'the history was trimmed': {
    async happen(subject) {
      const { db } = subject
      await eachKey(db, (key) => db.put(key, 5))
      await deleteAll(subject)
      const { revision } = await db.status()
      await until('the changes are dropped', async () => {
        await db.put('filler', randomUUID().repeat(2000))
        return (await db.history({ key: 'filler', limit: 1 })).oldest >= revision
      })
    },
  },
  'the guard has ended': { happen: ({ db }) => db.delete('lock') },
  'the quota was reached': {
    before: { limits: { memoryBytes: 2 ** 21 } },
    async happen(subject) {
      await deleteAll(subject)
      const { db } = subject
      await fill((at) => ofOrders(db).note({ key: `filler/${at}` }), [0])
      await fill((at, bytes) => db.put(`filler/${at}`, 'x'.repeat(bytes)), [50_000, 1000, 1])
    },
  },
  'the limits were lowered': {
    happen: (subject) => subject.restart({ limits: { valueBytes: 1024, batch: 2 } }),
  },
  'a snapshot and a restart': {
    happen: (subject) => subject.db.cluster.snapshot().then(() => subject.restart()),
  },
  'a restore': { happen: ({ db }, name) => db.backup.restore({ name }) },
  'nothing, with a hook that rewrites values': { before: SEALED, happen: async () => {} },
  'a hook was added': { happen: (subject) => subject.restart(SEALED) },
  'a hook was removed': { before: SEALED, happen: (subject) => subject.restart() },
  'a hook began to refuse writes': { before: SEALED, happen: async () => (isFrozen = true) },
  'compression was turned on': { happen: (subject) => subject.restart(COMPRESSED) },
  'compression was turned off': { before: COMPRESSED, happen: (subject) => subject.restart() },
}

/** Runs one attempt of each; an error is a result, so that one run shows every call that is wrong. */
async function results(
  attempts: ReadonlyMap<string, () => Promise<unknown>>,
): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {}
  for (const [name, attempt] of attempts)
    found[name] = await attempt().catch((error: unknown) => String(error))
  return found
}

function assertApplied(first: Record<string, unknown>): void {
  const failed = Object.entries(first).filter(
    ([, one]) => typeof one === 'string' || Object(one).ok === false,
  )
  assert.deepEqual(failed, [])
}

for (const [event, { before, happen, deletes }] of Object.entries(EVENTS)) {
  test(`a retry gets the first result after ${event}`, async (t) => {
    // `auth` would record the use of the token by a write of its own, 15 s after a start.
    t.mock.method(TokenUse.prototype, 'begin', () => {})
    const subject = await Subject.start(t, before)
    const guard = { key: 'lock', createRevision: (await subject.db.put('lock', 1)).revision }
    const { name: backup } = await subject.db.backup.create()
    const stores = [() => subject.db.with({ guard }), () => subject.client.with({ guard })]
    const attempts = new Map<string, () => Promise<unknown>>()
    const first: Record<string, unknown> = {}
    // Each attempt follows its preparation at once, while the history has the revision.
    const add = async (name: string, run: (attempt: Attempt) => Promise<unknown>): Promise<void> => {
      const attempt = await prepare(subject.db, name)
      attempts.set(name, () => run(attempt))
      first[name] = await run(attempt)
    }
    for (const [name, call] of Object.entries(CALLS)) {
      // The retry takes the other way to the node.
      for (let way of [0, 1]) await add(`${name} ${way}`, (attempt) => call(stores[way++ % 2]!(), attempt))
    }
    for (const route of Object.keys(ROUTES)) await add(route, (attempt) => subject.request(route, attempt))
    assertApplied(first)
    await happen(subject, backup)
    const { revision } = await subject.db.status()
    const retried = await results(attempts)
    for (const name of Object.keys(first).filter((one) => deletes?.test(one))) {
      assert.match(String(retried[name]), /took effect at revision \d+, and is not repeated/)
      retried[name] = first[name]
    }
    assert.deepEqual(retried, first)
    assert.equal((await subject.db.status()).revision, revision)
  })
}

test('a retry gets the first result on another node, after the first one has crashed', async (t) => {
  const cluster = await testCluster({ config: { use: [orders], plugins: PLUGINS } })
  t.after(() => cluster.close())
  let node = await cluster.leader()
  const attempts = new Map<string, () => Promise<unknown>>()
  for (const [name, call] of Object.entries(CALLS)) {
    const attempt = await prepare(node.db, name)
    attempts.set(name, () => call(node.db, attempt))
  }
  const first = await results(attempts)
  assertApplied(first)
  cluster.crash(node.name)
  const leader = await cluster.leader()
  node = cluster.nodes.find((one) => one.isUp && one.name !== leader.name)!
  assert.deepEqual(await results(attempts), first)
})

test('a retry that overlaps the first attempt gets its result', async (t) => {
  const subject = await Subject.start(t)
  for (const [way, db] of [subject.db, subject.client].entries()) {
    for (const [name, call] of Object.entries(CALLS)) {
      // Its own check fails between the two attempts.
      if (name === 'orders.place') continue
      const attempt = await prepare(subject.db, `${name} ${way}`)
      const [first, second] = await Promise.all([call(db, attempt), call(db, attempt)])
      assertApplied({ [name]: first })
      assert.deepEqual(second, first, name)
    }
  }
})

test('a refused call gets no result of another call, of another caller, or without its rights', async (t) => {
  const subject = await Subject.start(t)
  const value = large()
  const options = { requestId: 'id' }
  const { id, token: narrow } = await subject.db.tokens.create({ name: 'narrow', roles: ['admin'] })
  const first = await subject.node.put('a', value, { ...options, token: narrow })
  await subject.restart({ limits: { valueBytes: 1024 } })
  const db = subject.node.with({ token: narrow })
  const tooLarge = { code: 'VALUE_TOO_LARGE' }
  await assert.rejects(db.put('b', value, options), tooLarge)
  await assert.rejects(subject.db.put('a', value, options), tooLarge)
  const retry = db.put('a', value, options)
  value.text = 'changed after the call'
  assert.deepEqual(await retry, first)
  await subject.db.tokens.revoke({ id })
  await assert.rejects(db.put('a', large(), options), { code: 'UNAUTHORIZED' })
})

test('every operation and route that takes a request id has a row', async (t) => {
  const names = [...keyOperations, ...clusterOperations]
    .filter(({ options }) => options.has('requestId'))
    .map(({ name }) => name)
  const modules = await Promise.all(Object.values(builtins).map((load) => load()))
  const exported = [...modules.flatMap((module) => Object.values(module)), orders] as Partial<AnyDefinition>[]
  for (const { operations = {} } of exported) {
    for (const [name, { requestId }] of Object.entries(operations)) if (requestId === true) names.push(name)
  }
  assert.deepEqual(new Set(Object.keys(CALLS).map((name) => name.split(' ')[0])), new Set(names))

  const { node } = await Subject.start(t, { plugins: { query: true, 'audit-log': true } })
  const response = await fetch(`${node.plugin('http').url}/api/v1/openapi.json`, {
    headers: { authorization: `Bearer ${token}`, connection: 'close' },
  })
  const { paths } = (await response.json()) as { paths: Record<string, Record<string, unknown>> }
  const routes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods)
      .filter(([, described]) => /"name":"idempotency-key"/i.test(JSON.stringify(described)))
      .map(([method]) => `${method.toUpperCase()} ${path.replace('/api/v1', '')}`),
  )
  assert.deepEqual(new Set(Object.keys(ROUTES)), new Set(routes))
})
