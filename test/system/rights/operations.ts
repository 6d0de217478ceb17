// All operations of the store, the cluster and the built-in plugins, each with an example call. The tests of this folder
// are generated from this list, which comes from the declarations: an operation without an example fails them.

import assert from 'node:assert/strict'
import {
  type Access,
  ConcordError,
  type Operation,
  type Permission,
  type Store,
} from '../../../engine/plugin.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import type { Effect } from '../../../core/api/operations.ts'
import { storeOperations } from '../../../engine/calls/store/store-methods.ts'
import type { SendOutcome } from '../../../plugins/event-stream/messages/protocol.ts'
import { builtins } from '../../../plugins/index.ts'
import type { Fixture } from './fixture.ts'

interface Example {
  /** The arguments of the method. Keys begin with `app/`. */
  readonly args: (fixture: Fixture) => readonly unknown[]
  /** Every permission that the call needs, and no other. Empty: any valid token. */
  readonly needs: readonly Access[]
  /** `log`: it changes the replicated state although its effect is `cluster`. `node`: it only concerns the node that serves it. */
  readonly scope?: 'log' | 'node'
}

const on = (...permissions: Permission[]): Access[] =>
  permissions.map((permission) => ({ permission, prefix: 'app/' }))
const example = (needs: readonly Access[], ...args: unknown[]): Example => ({ needs, args: () => args })
const ADMIN: readonly Access[] = [{ permission: 'admin', prefix: '' }]
const admin = (...args: unknown[]): Example => example(ADMIN, ...args)
const adminWith = (input: (fixture: Fixture) => object): Example => ({
  needs: ADMIN,
  args: (fixture) => [input(fixture)],
})
const ofNode = (one: Example): Example => ({ ...one, scope: 'node' })

const KEY = 'app/k'
const NUMBER = 'app/n'
const CHANNEL = 'app/news'
const ON_LIMIT: readonly Access[] = [{ permission: 'write', prefix: 'limits/app/' }]
const ON_LOCK = on('read', 'write', 'delete').map((access) => ({ ...access, prefix: 'locks/app/job/' }))
const ON_SCHEDULE = on('read', 'delete').map((access) => ({ ...access, prefix: 'schedules/app/job/' }))
const onRecord = (name: string): Access[] =>
  on('read', 'write').map((access) => ({ ...access, prefix: `schedules/${name}/` }))
const onCache = (permission: Permission, input: object = {}): Example =>
  example([{ permission, prefix: 'cache/app/pages' }], { name: 'app/pages', ...input })
const SELECTION = { prefix: 'app/', where: { path: 'group', eq: 'a' } }

/** By the name of the operation. Further examples of one operation follow the first in a list. */
const EXAMPLES: Readonly<Record<string, Example | readonly Example[]>> = {
  put: example(on('write'), KEY, 2),
  get: example(on('read'), KEY),
  getEntry: example(on('read'), KEY),
  ttl: example(on('read'), KEY),
  delete: example(on('delete'), KEY),
  touch: example(on('write'), KEY, 600),
  increment: example(on('read', 'write'), NUMBER),
  putIf: [
    example(on('read', 'write'), 'app/new', 2, { ifAbsent: true }),
    example(on('read', 'write'), KEY, 2, { expected: 1 }),
  ],
  deleteIf: [
    example(on('read', 'delete'), KEY, { ifRevision: 1 }),
    example(on('read', 'delete'), KEY, { expected: 1 }),
  ],
  putMany: example(on('write'), [{ key: KEY, value: 2 }]),
  getMany: example(on('read'), [KEY, NUMBER]),
  deleteMany: example(on('delete'), [KEY]),
  touchMany: example(on('write'), [{ key: KEY, ttl: 600 }]),
  txn: [
    example(on('read', 'write'), {
      compare: [{ key: 'app/absent', revision: 0 }],
      success: [{ op: 'put', key: KEY, value: 2 }],
    }),
    example(on('read', 'write'), { success: [{ op: 'increment', key: NUMBER, by: 0 }] }),
    example(on('read', 'delete'), {
      success: [{ op: 'delete', key: KEY }],
      failure: [{ op: 'get', key: KEY }],
    }),
    example(
      on('read', 'write'),
      async (tx: Pick<Store, 'get' | 'put'>) => void tx.put(KEY, [await tx.get(NUMBER)]),
    ),
  ],
  entries: example(on('read'), {}),

  status: ofNode(example(on('read'))),
  'cluster.members': ofNode(example(on('read'))),
  'cluster.status': ofNode(example(on('read'))),
  'cluster.addMember': { needs: ADMIN, args: ({ address }) => [address] },
  'cluster.removeMember': admin('absent'),
  'cluster.promote': admin('absent'),
  'cluster.demote': admin('absent'),
  'cluster.transferLeadership': admin('absent'),
  'cluster.leave': admin(),
  'cluster.snapshot': admin(),
  'cluster.retire': { ...admin('query'), scope: 'log' },

  'tokens.create': admin({ name: 'another', roles: ['admin'] }),
  'tokens.list': admin(),
  'tokens.revoke': adminWith(({ spareToken }) => ({ id: spareToken })),
  'tokens.rotate': adminWith(({ spareToken }) => ({ id: spareToken })),
  'tokens.grant': adminWith(({ spareToken }) => ({
    id: spareToken,
    grants: [{ prefix: '*', permissions: ['admin'] }],
  })),
  'roles.list': admin(),
  'roles.create': admin({ name: 'another', grants: [] }),
  'roles.update': admin({ role: 'spare', grants: [] }),
  'roles.delete': admin({ role: 'spare' }),
  'roles.grant': adminWith(({ spareToken }) => ({ role: 'admin', id: spareToken })),
  'roles.revoke': adminWith(({ spareToken }) => ({ role: 'spare', id: spareToken })),
  canI: example([], { permission: 'read', key: KEY }),

  watch: example(on('read'), { prefix: 'app/', snapshot: true }),
  history: example(on('read'), { key: KEY }),
  revert: { needs: on('read', 'write'), args: ({ revision }) => [{ key: KEY, revision }] },
  compactHistory: { ...admin({}), scope: 'log' },
  'pubsub.publish': example(on('write'), { channel: CHANNEL, message: 1 }),
  'pubsub.send': example(on('write'), { publisher: '1', previous: 0, messages: [[1, CHANNEL, 1]] }),
  'pubsub.position': example(on('read'), { channel: CHANNEL }),
  'pubsub.subscribe': example(on('read'), { prefix: 'app/' }),
  'pubsub.receive': example(on('read'), { channels: [CHANNEL], prefixes: ['app/rooms/'] }),

  'caches.get': onCache('read', { key: 'a' }),
  'caches.keys': onCache('read'),
  'caches.list': example([]),
  'caches.countUncached': onCache('read', { reason: 'burst', count: 1 }),
  'caches.begin': onCache('write'),
  'caches.deleteMany': onCache('write', { keys: ['k'] }),
  'caches.set': onCache('write', { key: 'a', value: 2 }),
  'caches.delete': onCache('write', { key: 'a' }),
  'caches.invalidate': onCache('write', { tags: ['t'] }),
  'caches.clear': onCache('write'),

  'console.keys': [example(on('read'), {}), example(on('read'), { search: '1' })],

  'limits.take': example(ON_LIMIT, { key: 'app/login', limit: 100, window: 600 }),
  'limits.count': example(ON_LIMIT, { key: 'app/login', by: 1, ttl: 600 }),
  'limits.reset': example(ON_LIMIT, { key: 'app/login' }),
  'schedules.list': example(ON_SCHEDULE.slice(0, 1), { prefix: 'app/job' }),
  'schedules.remove': example(ON_SCHEDULE, { name: 'app/job' }),
  'schedules.run': example(onRecord('app/nightly'), { name: 'app/nightly' }),
  'schedules.pause': example(onRecord('app/nightly'), { name: 'app/nightly' }),
  'schedules.resume': example(onRecord('app/paused'), { name: 'app/paused' }),
  'schedules.renew': {
    needs: onRecord('app/running'),
    args: ({ runRevision }) => [{ name: 'app/running', createRevision: runRevision, ttl: 600 }],
  },
  'limits.list': example([{ permission: 'read', prefix: 'limits/app/' }], { prefix: 'app/' }),
  'limits.resetPrefix': example(ON_LIMIT, { prefix: 'app/' }),
  'locks.enqueue': example(ON_LOCK, { name: 'app/job', id: 'a' }),
  'locks.wait': example(ON_LOCK, { keys: ['locks/app/job/gone'], fencingTokens: [1] }),
  'locks.renew': {
    needs: ON_LOCK.map((access) => ({ ...access, prefix: 'locks/app/held/' })),
    args: ({ fencingToken }) => [{ name: 'app/held', id: 'a', fencingToken, ttl: 600 }],
  },
  'locks.release': example(ON_LOCK, { name: 'app/job', id: 'a' }),
  'serviceInstances.renew': example([{ permission: 'write', prefix: 'services/app/' }], {
    service: 'app',
    id: 'a',
    ttl: 600,
  }),
  'locks.list': example(ON_LOCK.slice(0, 1), { name: 'app/job' }),

  query: [example(on('read'), SELECTION), example(on('read'), {})],
  queryPage: example(on('read'), { order: { by: 'rank' }, limit: 3 }),
  count: [example(on('read'), SELECTION), example(on('read'), {})],
  explain: example(on('read'), SELECTION),
  deleteWhere: example(on('read', 'delete'), SELECTION),
  'indexes.create': admin({ name: 'another', path: 'another' }),
  'indexes.list': admin(),
  'indexes.drop': admin({ name: 'email' }),
  'indexes.rebuild': admin({ name: 'group' }),

  'audit.log': ofNode(example([], { operation: 'login' })),
  'audit.query': admin({ limit: 10_000 }),
  'audit.export': admin(),
  'audit.verify': admin(),
  'audit.stats': admin(),
  'audit.rotate': admin(),
  'audit.cleanup': admin(),
  'audit.prune': admin({ maxBytes: 1e9 }),
  'audit.heartbeat': example(
    on('read', 'write').map((access) => ({ ...access, prefix: 'beats/app/' })),
    { key: 'beats/app/a' },
  ),
  'audit.accept': admin(),

  'backup.create': admin(),
  'backup.list': admin(),
  'backup.verify': adminWith(({ backup }) => ({ name: backup })),
  'backup.restore': { ...adminWith(({ backup }) => ({ name: backup })), scope: 'log' },
  'backup.download': adminWith(({ backup }) => ({ name: backup })),
  'backup.upload': admin({ name: 'uploaded.backup', at: 0, bytes: new Uint8Array(8), isLast: true }),
  'backup.cleanup': admin({ keepCount: 100 }),
}

interface Declared {
  readonly name: string
  readonly effect: Effect
  readonly isStream: boolean
  /** Undefined for the operations of the store and the cluster. */
  readonly of?: { readonly plugin: string; readonly operation: Operation }
}

export interface ExampleCall extends Declared, Example {
  /** Unique: the name, and the number of the example if there are several. */
  readonly title: string
  /** Calls the method; returns a promise or a stream. */
  start(store: Store, fixture: Fixture): unknown
}

const modules = await Promise.all(Object.values(builtins).map((load) => load()))
const definitions = modules
  .flatMap((module) => Object.values(module) as AnyDefinition[])
  .filter((one) => one.operations !== undefined)

export const pluginsWithOperations: readonly string[] = definitions.map(({ name }) => name)

const declared: readonly Declared[] = [
  ...storeOperations.map(({ name, effect }) => ({ name, effect, isStream: false })),
  { name: 'entries', effect: 'read', isStream: true },
  ...definitions.flatMap(({ name: plugin, operations }) =>
    Object.entries(operations!).map(([name, operation]) => ({
      name,
      effect: operation.effect,
      isStream: operation.stream === true,
      of: { plugin, operation },
    })),
  ),
]

assert.deepEqual(
  Object.keys(EXAMPLES).toSorted(),
  declared.map(({ name }) => name).toSorted(),
  'every operation needs an example in test/system/rights/operations.ts',
)

export const calls: readonly ExampleCall[] = declared.flatMap((operation) =>
  [EXAMPLES[operation.name]!].flat().map((one, at) => ({
    ...operation,
    ...one,
    title: at === 0 ? operation.name : `${operation.name} #${at + 1}`,
    start(store, fixture) {
      const path = operation.name.split('.')
      const owner: object = path.length === 1 ? store : Reflect.get(store, path[0]!)
      return Reflect.apply(Reflect.get(owner, path.at(-1)!), owner, one.args(fixture))
    },
  })),
)

/** The result of a call; of a stream, its first `records`. */
export async function resultOf(
  call: ExampleCall,
  store: Store,
  fixture: Fixture,
  records = 1,
): Promise<unknown> {
  const started = call.start(store, fixture)
  if (call.name === 'pubsub.send') return revisionOf((await started) as readonly SendOutcome[])
  if (!call.isStream) return started
  const found: unknown[] = []
  for await (const record of started as AsyncIterable<{ readonly snapshot?: string }>) {
    if (found.push(record) === records || record.snapshot === 'end' || call.name.startsWith('pubsub.')) break
  }
  return found
}

/** `pubsub.send` has the error of each message in its result. */
function revisionOf([outcome]: readonly SendOutcome[]): { readonly revision: number | null | undefined } {
  if (typeof outcome === 'object' && outcome !== null)
    throw new ConcordError(outcome.code, outcome.message, outcome)
  return { revision: outcome }
}

export async function recordsOf<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const records: T[] = []
  for await (const record of stream) records.push(record)
  return records
}

/** `done`, or the code of the error. */
export const outcomeOf = (result: Promise<unknown>): Promise<string> =>
  result.then(
    () => 'done',
    (error: { readonly code?: string }) => error.code ?? JSON.stringify(error),
  )

/** Makes all calls at once, and asserts that each fails with this code. */
export async function assertAllFail(
  some: readonly ExampleCall[],
  code: string,
  outcome: (call: ExampleCall) => Promise<string>,
): Promise<void> {
  assert.ok(some.length > 0)
  const outcomes = await Promise.all(some.map(async (call) => [call.title, await outcome(call)] as const))
  assert.deepEqual(Object.fromEntries(outcomes.filter(([, found]) => found !== code)), {}, `expected ${code}`)
}
