/** How each operation is called, and what shows that a call has done its work. */
import { isDeepStrictEqual } from 'node:util'
import type { Config, Store, Transaction } from '../../../runtime/index.ts'
import type { TestCluster } from '../../../runtime/testing/index.ts'
import { slowTap } from '../../support/slow-tap.ts'

export interface Scene {
  readonly cluster: TestCluster
  /** The follower on which all calls are made. */
  readonly own: string
  /** The follower that is cut off in some runs. */
  readonly silent: string
  /** Another follower that is never silent, if there are more than three members. */
  readonly spare: string | undefined
}

type Prepare = (db: Store, id: string, scene: Scene) => readonly unknown[] | Promise<readonly unknown[]>
type Check = (result: unknown, db: Store, id: string, scene: Scene) => boolean | Promise<boolean>

export interface Sample {
  /** Prepares a call, and returns its arguments. No other call uses `id`. Default: the contract's sample, which has its own id. */
  readonly prepare?: Prepare
  /** Makes the call after `prepare`, for a method that only returns a handle, or for several calls. */
  readonly call?: (db: Store, id: string) => Promise<unknown>
  /** Whether the call has done its work. It runs when all calls have ended. */
  readonly check: Check
  /** Runs in the same tick as the call. */
  readonly justBefore?: (scene: Scene) => void
  /** For work that one cluster can do only so often. Each load then gets a new cluster. */
  readonly maxCalls?: number
  /** Its stream begins with a record that only gives the position. */
  readonly beginsEmpty?: true
  readonly nodes?: number
  /** For large values, which fill a simulated segment of 256 KiB every few commits. Each new segment delays all writes. */
  readonly segmentBytes?: number
  readonly plugins?: Config['plugins']
  readonly use?: Config['use']
}

const ttl = 3600
const INSTANCE = { address: 'host:1', ttl }
const SLOW_TAP = { use: [slowTap], plugins: { 'slow-tap': true } } as Pick<Sample, 'use' | 'plugins'>
const SLOW_VALUE = 'wait 200'
const MAX_INDEXES = 64
/** Five members keep a quorum while one is silent and another changes. */
const MEMBERSHIP = { nodes: 5, maxCalls: 1 }

/** `path` has dots between its parts; the empty path is the value itself. */
const fieldOf = (value: unknown, path: string): unknown =>
  path === '' ? value : path.split('.').reduce((parent, name) => Reflect.get(Object(parent), name), value)

const is =
  (path: string, expected: unknown = true): Check =>
  (result) =>
    isDeepStrictEqual(fieldOf(result, path), expected)
const has =
  (path: string): Check =>
  (result) =>
    Boolean(fieldOf(result, path))
const mentionsId: Check = (result, _, id) => JSON.stringify(result).includes(id)
const stores =
  (value: unknown): Check =>
  async (_, db, id) =>
    (await db.get(id)) === value
const spareIs =
  (role: string | undefined): Check =>
  async (_, db, __, { spare }) =>
    (await roleOf(db, spare)) === role
const tokenHas =
  (field: 'roles' | 'grants', count: number): Check =>
  async (_, db, id) =>
    (await tokensOf(db)).find(({ name }) => name === id)?.[field].length === count

const roleOf = async (db: Store, member: string | undefined): Promise<string | undefined> =>
  (await db.cluster.members()).find(({ name }) => name === member)?.role

/** All calls on one store object share the result. */
function once<T>(work: (db: Store) => Promise<T>): (db: Store) => Promise<T> {
  const results = new WeakMap<Store, Promise<T>>()
  return (db) => results.get(db) ?? results.set(db, work(db)).get(db)!
}

const nothing = (): void => undefined
const enqueue = (db: Store, name: string): Promise<{ token: number }> =>
  db.locks.enqueue({ name, id: 'a', ttl })
const createIndex = once((db) => db.indexes.create({ name: 'n', path: 'n' }))
const backupOf = once((db) => db.backup.create())
const tokensOf = once((db) => db.tokens.list())
const auditOf = once((db) => db.audit.query({ limit: 10_000 }).toArray())

/** Makes `first` for the id, and then returns the arguments. */
const after =
  (first: (db: Store, id: string) => unknown) =>
  (argumentsOf: (id: string) => readonly unknown[]): Prepare =>
  async (db, id) => {
    await first(db, id)
    return argumentsOf(id)
  }

const onKey = after((db, id) => db.put(id, 1, { ttl }))
const onPrefix = onKey((prefix) => [{ prefix }])
const onToken =
  (roles: string[]): Prepare =>
  async (db, name) => [{ id: (await db.tokens.create({ name, roles })).id, role: 'viewer' }]
const onInstance = after((db, id) => db.register(id, INSTANCE))
const onElected = after((db, id) => new Promise((onLeader) => void db.elect(id, { ttl, onLeader })))
const onMessage =
  (selectionOf: (id: string) => object): Prepare =>
  async (db, id) => [{ ...selectionOf(id), after: (await db.publish(id, 1)).revision - 1 }]
const onItem = after((db, id) => db.cache(id).set(id, 1, { tags: [id] }))
const caches =
  (value: unknown): Check =>
  async (_, db, id) =>
    (await db.cache(id).get(id)) === value

/** By the name of the operation. Words after the name describe a further form of the call, which gets its own test. */
export const SAMPLES: Readonly<Record<string, Sample>> = {
  put: { prepare: (_, id) => [id, 2], check: stores(2) },
  'put with a slow tap': { ...SLOW_TAP, prepare: (_, id) => [id, SLOW_VALUE], check: stores(SLOW_VALUE) },
  'put with a slow tap, and calls that wait for it': {
    ...SLOW_TAP,
    prepare: after((db, id) => db.publish(id, 0))(() => []),
    call: (db, id) => Promise.all([db.put(id, SLOW_VALUE), db.publish(id, 1), db.put(id, 2)]),
    check: stores(2),
  },
  get: { prepare: onKey((id) => [id]), check: is('', 1) },
  getEntry: { prepare: onKey((id) => [id]), check: is('value', 1) },
  ttl: { prepare: onKey((id) => [id]), check: has('') },
  delete: { prepare: onKey((id) => [id]), check: is('deleted') },
  touch: { prepare: onKey((id) => [id, ttl]), check: is('touched') },
  increment: { prepare: onKey((id) => [id]), check: is('value', 2) },
  putIf: { prepare: (_, id) => [id, 2, { ifAbsent: true }], check: is('ok') },
  'putIf with expected': { prepare: onKey((id) => [id, 2, { expected: 1 }]), check: is('ok') },
  'putIf with condition': { prepare: onKey((id) => [id, 2, { condition: Boolean }]), check: is('ok') },
  deleteIf: {
    prepare: async (db, id) => [id, { ifRevision: (await db.put(id, 1)).revision }],
    check: is('ok'),
  },
  'deleteIf with expected': { prepare: onKey((id) => [id, { expected: 1 }]), check: is('ok') },
  putMany: { prepare: (_, key) => [[{ key, value: 2 }]], check: stores(2) },
  getMany: { prepare: onKey((id) => [[id]]), check: is('', [1]) },
  deleteMany: { prepare: onKey((id) => [[id]]), check: is('0.deleted') },
  touchMany: { prepare: onKey((key) => [[{ key, ttl }]]), check: is('0.touched') },
  txn: {
    prepare: (_, key) => [{ compare: [{ key, revision: 0 }], success: [{ op: 'put', key, value: 2 }] }],
    check: stores(2),
  },
  'txn with a function': {
    prepare: onKey((id) => [async (tx: Transaction) => tx.put(id, (await tx.get<number>(id))! + 1)]),
    check: stores(2),
  },
  entries: { prepare: onPrefix, check: is('value', 1) },

  status: { prepare: () => [], check: is('role', 'follower') },
  'cluster.members': { prepare: () => [], check: is('length', 3) },
  'cluster.status': { prepare: () => [], check: is('length', 3) },
  'cluster.snapshot': { prepare: () => [], check: has('index') },
  'cluster.addMember': {
    ...MEMBERSHIP,
    // The node is paused until the call, because it would join by itself.
    async prepare(_, __, { cluster }) {
      cluster.partition(cluster.nodes.map(({ name }) => name))
      await cluster.start('new')
      cluster.pause('new')
      cluster.heal()
      return ['new:4100']
    },
    justBefore: ({ cluster }) => cluster.resume('new'),
    check: async (_, db) => (await roleOf(db, 'new')) !== undefined,
  },
  'cluster.removeMember': {
    ...MEMBERSHIP,
    prepare: (_, __, { spare }) => [spare],
    check: spareIs(undefined),
  },
  'cluster.demote': { ...MEMBERSHIP, prepare: (_, __, { spare }) => [spare], check: spareIs('learner') },
  'cluster.promote': {
    ...MEMBERSHIP,
    prepare: (db, _, { spare }) => db.cluster.demote(spare!).then(() => [spare]),
    check: spareIs('voter'),
  },
  'cluster.transferLeadership': {
    ...MEMBERSHIP,
    prepare: (_, __, { spare }) => [spare],
    check: async (_, __, ___, { cluster, spare }) => (await cluster.leader()).name === spare,
  },
  'cluster.leave': {
    ...MEMBERSHIP,
    plugins: { autopilot: { ephemeral: true } },
    prepare: () => [],
    check: async (_, db, __, { own }) => (await roleOf(db, own)) !== 'voter',
  },
  'cluster.retire': {
    maxCalls: 1,
    plugins: { query: true },
    prepare: after(createIndex)(() => ['query']),
    check: is('retired'),
  },

  'audit.log': {
    prepare: (_, operation) => [{ operation }],
    check: async (_, db, id) => (await auditOf(db)).some(({ operation }) => operation === id),
  },
  'audit.query': { prepare: () => [], check: has('operation') },
  'audit.export': { prepare: () => [], check: has('') },
  'audit.verify': { check: is('result', 'intact') },
  'audit.stats': { check: has('files') },
  'audit.rotate': { check: has('file') },
  // No file is old enough, so the work is the search.
  'audit.cleanup': { check: is('removed', []) },
  'audit.prune': { check: is('removed', []) },
  'audit.heartbeat': { check: is('renewed') },
  'audit.accept': {
    check: async (_, db) => (await auditOf(db)).some(({ operation }) => operation.includes('accept')),
  },

  'tokens.create': { check: has('token') },
  'tokens.list': {
    prepare: after(once((db) => db.tokens.create({ name: 'listed' })))(() => []),
    check: is('length', 1),
  },
  'tokens.revoke': { check: is('revoked') },
  'tokens.rotate': { check: has('token') },
  'tokens.grant': {
    prepare: async (db, name) => [
      { id: (await db.tokens.create({ name })).id, grants: [{ prefix: name, permissions: ['read'] }] },
    ],
    check: tokenHas('grants', 1),
  },
  'roles.list': { check: has('length') },
  'roles.create': { check: has('name') },
  'roles.update': { check: has('name') },
  'roles.delete': { check: is('deleted') },
  'roles.grant': { prepare: onToken([]), check: tokenHas('roles', 1) },
  'roles.revoke': { prepare: onToken(['viewer']), check: tokenHas('roles', 0) },
  canI: { check: is('allowed') },

  'backup.create': { maxCalls: 1, check: has('sizeBytes') },
  'backup.list': { prepare: after(backupOf)(() => []), check: is('length', 1) },
  'backup.verify': { check: is('isValid') },
  'backup.restore': {
    maxCalls: 1,
    async prepare(db, id) {
      await db.put(id, 1)
      const { name } = await db.backup.create()
      await db.put(id, 2)
      return [{ name, prefix: id }]
    },
    check: stores(1),
  },
  // No backup is due, so the work is the search.
  'backup.cleanup': { check: is('removed', []) },
  'backup.download': { prepare: async (db) => [{ name: (await backupOf(db)).name }], check: has('') },
  'backup.upload': { maxCalls: 4, check: has('name') },

  'console.keys': { plugins: { http: { listen: false } }, prepare: onPrefix, check: is('items.length', 1) },

  lock: { check: has('token') },
  'lock with a function': { prepare: (_, id) => [id, () => true], check: is('') },
  'locks.enqueue': { check: is('state', 'held') },
  'locks.wait': {
    prepare: async (db, name) => [
      { keys: [`locks/${name}/a`], fencingTokens: [(await enqueue(db, name)).token] },
    ],
    check: is('0.state', 'held'),
  },
  'locks.renew': { check: is('state', 'held') },
  'locks.release': { check: is('released') },
  'locks.list': { prepare: after(enqueue)((name) => [{ name }]), check: is('length', 1) },
  elect: {
    prepare: (_, id) => [id, { ttl, onLeader: nothing }],
    check: async (_, db, id) => Boolean(await db.leader(id)),
  },
  leader: { prepare: onElected((id) => [id]), check: has('') },
  observeLeader: { prepare: onElected((id) => [id]), check: has('leader') },
  register: {
    prepare: (_, id) => [id, INSTANCE],
    check: async (_, db, id) => (await db.entries({ prefix: `services/${id}/` }).toArray()).length === 1,
  },
  services: { prepare: onInstance((id) => [id]), check: is('size', 1) },
  'serviceInstances.renew': {
    prepare: async (db, service) => [{ service, id: (await db.register(service, INSTANCE)).id, ttl }],
    check: is('touched'),
  },
  limit: { check: is('used', 1) },
  'limit with blockFor': {
    prepare: (_, id) => [id, { limit: 5, window: 60, blockFor: 900 }],
    check: is('used', 1),
  },
  resetLimit: { check: is('') },
  'limits.take': { check: is('used', 1) },
  'limits.add': { check: is('count', 1) },
  'limits.count': { check: is('count', 1) },
  'limits.reset': { check: is('reset') },
  'limits.resetPrefix': { check: is('count', 1) },
  'limits.list': {
    prepare: after((db, id) => db.limit(id, { limit: 1, window: ttl }))((prefix) => [{ prefix }]),
    check: is('counters.length', 1),
  },
  schedule: {
    prepare: (_, id) => [id, '@yearly', nothing],
    check: async (_, db, prefix) => (await db.schedules.list({ prefix })).length === 1,
  },
  'schedules.list': {
    prepare: after(async (db, id) => (await db.schedule(id, '@yearly', nothing)).close())((prefix) => [
      { prefix },
    ]),
    check: is('length', 1),
  },
  'schedules.remove': { check: is('removed') },
  'schedules.run': { check: has('plannedMs') },
  'schedules.runAndWait': { check: is('run.isManual') },
  'schedules.pause': { check: is('changed') },
  'schedules.resume': { check: is('changed') },
  'schedules.renew': {
    async prepare(db, name) {
      const { revision } = await db.put(`schedules/${name}/run`, { scheduleFormat: 1, id: 'a' })
      return [{ name, createRevision: revision, ttl }]
    },
    check: is('renewed'),
  },

  watch: {
    beginsEmpty: true,
    prepare: async (db, key) => [{ key, after: (await db.put(key, 1)).revision - 1 }],
    check: is('changes.0.value', 1),
  },
  mirror: { prepare: onPrefix, check: is('size', 1) },
  history: { prepare: onKey((key) => [{ key }]), check: is('changes.length', 1) },
  revert: {
    async prepare(db, key) {
      const { revision } = await db.put(key, 1)
      await db.put(key, 2)
      return [{ key, revision }]
    },
    check: stores(1),
  },
  compactHistory: {
    prepare: async (db, id) => [{ revision: (await db.put(id, 1)).revision }],
    check: has('revision'),
  },
  publish: { check: has('revision') },
  'publish for the first time': { prepare: (_, id) => [id, 1], check: has('revision') },
  subscribe: {
    prepare: (db, id) => [id, () => db.put(id, 1)],
    async check(_, db, id, { cluster }) {
      cluster.heal()
      await db.publish(id, 1)
      await cluster.until(async () => (await db.get(id)) === 1)
      return true
    },
  },
  'pubsub.publish': { check: has('revision') },
  'pubsub.send': { check: (result) => typeof fieldOf(result, '0') === 'number' },
  'pubsub.position': { check: has('') },
  'pubsub.subscribe': {
    prepare: onMessage((channel) => ({ channel })),
    beginsEmpty: true,
    check: mentionsId,
  },
  'pubsub.receive': {
    prepare: onMessage((id) => ({ channels: [id], prefixes: [] })),
    beginsEmpty: true,
    check: mentionsId,
  },

  cache: { prepare: () => [], call: (db, id) => db.cache(id).getOrSet(id, () => 2), check: caches(2) },
  'cache beyond its budget': {
    segmentBytes: 2 ** 20, // the minimum of `storage.segmentBytes`
    plugins: { cache: { maxBytes: 65_536 } },
    prepare: () => [],
    call: (db, id) => db.cache('pages').set(id, 'x'.repeat(8000), { ttl, tags: [id] }),
    check: is(''),
  },
  'caches.get': { prepare: onItem((name) => [{ name, key: name }]), check: is('value', 1) },
  'caches.keys': { prepare: onItem((name) => [{ name }]), check: mentionsId },
  'caches.list': {
    prepare: after((db) => db.cache('pages').set('a', 1))(() => []),
    check: is('caches.0.items', 1),
  },
  'caches.countUncached': { prepare: (_, name) => [{ name, reason: 'burst', count: 1 }], check: has('ok') },
  'caches.begin': { prepare: (_, name) => [{ name }], check: has('ticket') },
  'caches.set': { prepare: (_, name) => [{ name, key: name, value: 2 }], check: caches(2) },
  'caches.delete': { prepare: onItem((name) => [{ name, key: name }]), check: is('deleted') },
  'caches.deleteMany': { prepare: onItem((name) => [{ name, keys: [name] }]), check: caches(undefined) },
  'caches.invalidate': { prepare: onItem((name) => [{ name, tags: [name] }]), check: caches(undefined) },
  'caches.clear': { prepare: onItem((name) => [{ name }]), check: caches(undefined) },

  query: { prepare: onPrefix, check: is('value', 1) },
  queryPage: { prepare: onPrefix, check: is('entries.length', 1) },
  count: { prepare: onPrefix, check: is('', 1) },
  explain: { prepare: onPrefix, check: is('matches', 1) },
  deleteWhere: { check: is('deleted', 1) },
  'indexes.create': { maxCalls: MAX_INDEXES, check: is('created') },
  'indexes.create unique': {
    maxCalls: MAX_INDEXES,
    prepare: (_, id) => [{ name: id, prefix: id, path: 'n', unique: true }],
    check: is('created'),
  },
  'indexes.list': {
    prepare: after(createIndex)(() => []),
    check: is('length', 1),
  },
  'indexes.drop': { maxCalls: MAX_INDEXES, check: is('dropped') },
  'indexes.rebuild': { maxCalls: MAX_INDEXES, check: is('rebuilt') },
}
