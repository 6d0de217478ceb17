/** One call of each operation and method of the built-in plugins. What kind of call it is follows from its declaration. */
import assert from 'node:assert/strict'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { isOrdered } from '../../../engine/plugin-host/operations/operation-order.ts'
import { builtins } from '../../../plugins/index.ts'
import type { Store } from '../../../runtime/index.ts'
import { callByName } from '../../../runtime/testing/conformance/beside/samples.ts'
import type { CallSample } from '../../../runtime/testing/conformance/call-promises.ts'

/** Prepares a call, and returns its arguments. `id` is a name that no other call uses. */
type Arguments = (db: Store, id: string) => readonly unknown[] | Promise<readonly unknown[]>

const RULE = { limit: 10, window: 600 }
const GRANTS = [{ permissions: ['read'], prefix: 'a/' }] as const
const YEARLY = '0 3 1 1 *'
/** No renewal writes while the order is checked. */
const ttl = 3600
const nothing = (): void => undefined
const none: Arguments = () => []

const token = async (db: Store, name: string): Promise<string> => (await db.tokens.create({ name })).id
const role = async (db: Store, name: string): Promise<string> =>
  (await db.roles.create({ name, grants: GRANTS })).name

async function index(db: Store, name: string): Promise<[object]> {
  await db.indexes.create({ name, prefix: `${name}/`, paths: ['n'] })
  return [{ name }]
}

async function ticket(db: Store, name: string): Promise<{ name: string; id: string; fencingToken: number }> {
  return { name, id: 'a', fencingToken: (await db.locks.enqueue({ name, id: 'a', ttl })).token }
}

async function schedule(db: Store, name: string): Promise<[{ name: string }]> {
  await (await db.schedule(name, YEARLY, nothing)).close()
  return [{ name }]
}

async function counter(db: Store, key: string): Promise<string> {
  await db.limits.take({ key, ...RULE })
  return key
}

/** All samples of a store share one, because a node creates one backup at a time. */
const backups = new WeakMap<Store, Promise<{ readonly name: string }>>()
async function backup(db: Store): Promise<{ name: string }> {
  if (!backups.has(db)) backups.set(db, db.backup.create())
  return { name: (await backups.get(db)!).name }
}

/**
 * The name of a cache that has the key `a`. No sample invalidates or clears an item: it would be removed by a write in the
 * background, while the order is checked.
 */
async function cache(db: Store, name: string): Promise<string> {
  await db.cache(name).set('a', 1)
  return name
}

const onCache =
  (input: object = {}): Arguments =>
  async (db, id) => [{ name: await cache(db, id), ...input }]
const onHandle =
  (...given: unknown[]): Arguments =>
  async (db, id) => [await cache(db, id), ...given]

let publishers = 0

const ARGUMENTS: Readonly<Record<string, Arguments>> = {
  'audit.log': (_, id) => [{ operation: id }],
  'audit.query': none,
  'audit.export': none,
  'audit.verify': none,
  'audit.stats': none,
  'audit.rotate': none,
  'audit.cleanup': none,
  'audit.prune': () => [{ maxBytes: 1e9 }],
  'audit.heartbeat': async (db, key) => (await db.put(key, { concordHeartbeat: ttl }, { ttl }), [{ key }]),
  'audit.accept': none,

  'tokens.create': (_, name) => [{ name }],
  'tokens.list': none,
  'tokens.revoke': async (db, id) => [{ id: await token(db, id) }],
  'tokens.rotate': async (db, id) => [{ id: await token(db, id) }],
  'tokens.grant': async (db, id) => [{ id: await token(db, id), grants: GRANTS }],
  'roles.list': none,
  'roles.create': (_, name) => [{ name, grants: GRANTS }],
  'roles.update': async (db, id) => [{ role: await role(db, id), grants: GRANTS }],
  'roles.delete': async (db, id) => [{ role: await role(db, id) }],
  'roles.grant': async (db, id) => [{ role: await role(db, id), id: await token(db, id) }],
  async 'roles.revoke'(db, id) {
    const granted = { role: await role(db, id), id: await token(db, id) }
    await db.roles.grant(granted)
    return [granted]
  },
  canI: (_, key) => [{ permission: 'read', key }],

  publish: async (db, id) => (await db.publish(id, 0), [id, 1]),
  subscribe: (_, id) => [id, nothing],
  'pubsub.publish': async (db, channel) => (await db.publish(channel, 0), [{ channel, message: 1 }]),
  'pubsub.subscribe': (_, channel) => [{ channel }],
  'pubsub.send': async (db, id) => (
    await db.publish(id, 0),
    [{ publisher: `${++publishers}`, previous: 0, messages: [[1, id, 1]] }]
  ),
  'pubsub.position': (_, channel) => [{ channel }],
  'pubsub.receive': (_, id) => [{ channels: [id], prefixes: [] }],

  'backup.create': none,
  'backup.list': none,
  'backup.verify': async (db) => [await backup(db)],
  'backup.restore': async (db) => [{ ...(await backup(db)), dryRun: true }],
  'backup.cleanup': () => [{ keepCount: 100 }],
  'backup.download': async (db) => [await backup(db)],
  'backup.upload': async (db, id) => [
    { name: `${id}-${(await backup(db)).name}`, at: 0, bytes: new Uint8Array(8) },
  ],

  'caches.get': onCache({ key: 'a' }),
  'caches.keys': onCache(),
  'caches.list': none,
  'caches.countUncached': onCache({ reason: 'burst', count: 1 }),
  'caches.begin': onCache(),
  'caches.deleteMany': onCache({ keys: ['k'] }),
  'caches.set': onCache({ key: 'a', value: 2 }),
  'caches.delete': onCache({ key: 'a' }),
  'caches.invalidate': onCache({ tags: ['t'] }),
  'caches.clear': async (db, id) => [{ name: `${await cache(db, id)}-empty` }],
  'cache().get': onHandle('a'),
  'cache().set': onHandle('a', 2),
  'cache().getOrSet': onHandle('b', () => 2),
  'cache().lookup': onHandle('a'),
  'cache().delete': onHandle('a'),
  'cache().invalidate': onHandle({ tags: ['t'] }),
  'cache().clear': async (db, id) => [`${await cache(db, id)}-empty`],
  'cache().keys': onHandle({ prefix: 'a' }),

  'console.keys': none,

  'locks.enqueue': (_, name) => [{ name, id: 'a', ttl }],
  async 'locks.wait'(db, name) {
    return [{ keys: [`locks/${name}/a`], fencingTokens: [(await ticket(db, name)).fencingToken] }]
  },
  'locks.renew': async (db, name) => [{ ...(await ticket(db, name)), ttl }],
  'locks.release': async (db, name) => [await ticket(db, name)],
  'locks.list': none,
  'serviceInstances.renew': (_, service) => [{ service, id: 'a', ttl }],
  'limits.take': (_, key) => [{ key, ...RULE }],
  'limits.count': (_, key) => [{ key, by: 1, ttl }],
  'limits.reset': async (db, id) => [{ key: await counter(db, id) }],
  'limits.list': none,
  'limits.resetPrefix': async (db, id) => [{ prefix: await counter(db, `${id}/`) }],
  'schedules.list': none,
  'schedules.remove': schedule,
  'schedules.run': schedule,
  'schedules.pause': schedule,
  async 'schedules.resume'(db, name) {
    await db.schedules.pause(...(await schedule(db, name)))
    return [{ name }]
  },
  'schedules.renew': (_, name) => [{ name, createRevision: 1, ttl }],
  lock: (_, name) => [name, { ttl }],
  elect: (_, name) => [name, { ttl, onLeader: nothing }],
  leader: (_, name) => [name],
  observeLeader: (_, name) => [name, { onChange: nothing }],
  register: (_, name) => [name, { address: 'host:1', ttl }],
  services: (_, name) => [name],
  limit: (_, key) => [key, RULE],
  resetLimit: async (db, id) => [await counter(db, id)],
  'limits.add': (_, key) => [{ key, ttl }],
  async 'schedules.runAndWait'(db, name) {
    await db.schedule(name, YEARLY, nothing)
    return [{ name }]
  },
  schedule: (_, name) => [name, YEARLY, nothing],

  watch: (_, id) => [{ prefix: id, snapshot: true }],
  history: (_, key) => [{ key }],
  async revert(db, key) {
    const { revision } = await db.put(key, 1)
    await db.put(key, 2)
    return [{ key, revision }]
  },
  compactHistory: () => [{ revision: 1 }],
  mirror: (_, prefix) => [{ prefix }],

  query: (_, prefix) => [{ prefix }],
  queryPage: (_, prefix) => [{ prefix }],
  count: (_, prefix) => [{ prefix }],
  explain: (_, prefix) => [{ prefix }],
  async deleteWhere(db, id) {
    await db.put(`${id}/a`, 1)
    return [{ prefix: `${id}/` }]
  },
  'indexes.create': (_, name) => [{ name, prefix: `${name}/`, paths: ['n'] }],
  'indexes.list': none,
  'indexes.drop': index,
  'indexes.rebuild': index,
}

/** The methods that wait, or whose result lives until it is closed. */
const LIVE_METHODS = [
  'lock',
  'elect',
  'observeLeader',
  'register',
  'services',
  'schedule',
  'schedules.runAndWait',
  'mirror',
  'subscribe',
]
/** The runner of a schedule writes its record in the background, for as long as it lives. `getOrSet` writes after its load. */
const UNORDERED_METHODS = ['schedule', 'schedules.runAndWait', 'cache().getOrSet']

/** These store data of the application, which a full store refuses. */
export const ADD_DATA = ['revert', 'indexes.create', 'indexes.rebuild']

let lastId = 0

/** A method that returns a handle has a sample for each function of it, such as `cache().get`. */
const sampleNamesOf = (plugin: string, method: string): string[] =>
  builtins[plugin]!.methods?.handles?.[method]?.map((call) => `${method}().${call}`) ?? [method]

export function callSample(db: Store, name: string, given: readonly unknown[]): unknown {
  const [method, call] = name.split('().') as [string, string?]
  if (call === undefined) return callByName(db, method, given)
  return Object(callByName(db, method, given.slice(0, 1)))[call](...given.slice(1))
}

/** Prepares a call of this sample, and returns its arguments. */
export const sampleArguments = async (db: Store, name: string): Promise<readonly unknown[]> =>
  ARGUMENTS[name]!(db, `sample-${++lastId}-x`)

function sampleOf(declared: Omit<CallSample, 'prepare'>, isStream = false): CallSample {
  const { name } = declared
  assert.ok(ARGUMENTS[name], `${name} needs a sample in ${import.meta.filename}`)
  return {
    ...declared,
    async prepare(db) {
      const given = await sampleArguments(db, name)
      return async () => {
        const result = callSample(db, name, given)
        if (!isStream) return result
        for await (const _ of result as AsyncIterable<unknown>) break
        return undefined
      }
    },
  }
}

/** Fails if an operation or a method has no sample. */
export async function builtinSamples(): Promise<CallSample[]> {
  const modules = await Promise.all(Object.values(builtins).map((load) => load()))
  const definitions = modules.map(
    (module) => Object.values(module).find((one) => Object(one).apiVersion === 1) as AnyDefinition,
  )
  return definitions.flatMap(({ name: plugin, operations = {}, methods = {} }) => [
    ...Object.entries(operations).map(([name, operation]) => {
      const { stream = false, effect, timeoutMs } = operation
      const kind = stream || (effect === 'read' && timeoutMs !== undefined) ? 'live' : 'operation'
      return sampleOf({ name, kind, isOrdered: !stream && isOrdered(operation) }, stream)
    }),
    ...Object.keys(methods)
      .flatMap((method) => sampleNamesOf(plugin, method))
      .map((name) =>
        sampleOf({
          name,
          kind: LIVE_METHODS.includes(name) ? 'live' : 'method',
          isOrdered: !UNORDERED_METHODS.includes(name),
        }),
      ),
  ])
}
