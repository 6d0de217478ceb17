/** The calls of which random programs consist, and the built-in writes that have no order to test. */
import type { Store } from '../../../runtime/index.ts'
import { callByName } from '../../../runtime/testing/conformance/beside/samples.ts'
import type { Scene } from './scene.ts'

/** Makes one call, with arguments that the scene draws. `db` may have a token or a guard. */
type RandomCall = (db: Store, scene: Scene) => Promise<unknown>

const ttl = 3600
const RULE = { limit: 2, window: ttl }

/** By the name of the operation or method. Words after the name describe a further form of the call. */
export const KEY_CALLS: Readonly<Record<string, RandomCall>> = {
  put: (db, s) => db.put(s.key(), s.value()),
  delete: (db, s) => db.delete(s.key()),
  touch: (db, s) => db.touch(s.key(), ttl),
  increment: (db, s) => db.increment(s.key()),
  putIf: (db, s) => db.putIf(s.key(), s.value(), { ifAbsent: true }),
  deleteIf(db, s) {
    const { key, createRevision } = s.pick(s.firstKeys)
    return db.deleteIf(key, { ifRevision: createRevision })
  },
  putMany: (db, s) => db.putMany([s.key(), s.key()].map((key) => ({ key, value: s.value() }))),
  deleteMany: (db, s) => db.deleteMany([s.key(), s.key()]),
  touchMany: (db, s) => db.touchMany([{ key: s.key(), ttl }]),
  txn: (db, s) =>
    db.txn({
      compare: [{ key: s.key(), revision: 0 }],
      success: [{ op: 'put', key: s.key(), value: s.value() }],
      failure: [{ op: 'get', key: s.key() }],
    }),
}

export const CALLS: Readonly<Record<string, RandomCall>> = {
  ...KEY_CALLS,
  deleteWhere: (db, s) => db.deleteWhere({ prefix: s.pick([s.key(), s.prefix]) }),
  revert(db, s) {
    const { key, createRevision } = s.pick(s.firstKeys)
    return db.revert({ key, revision: createRevision })
  },
  'indexes.create': (db, s) => db.indexes.create({ name: s.name(), prefix: s.prefix, path: 'n' }),
  // No value has this field, because only some of the writes that compete for a unique value keep their order.
  'indexes.create unique': (db, s) =>
    db.indexes.create({ name: s.id, prefix: s.prefix, path: 'email', unique: true }),
  'indexes.drop': (db, s) => db.indexes.drop({ name: s.pick([s.name(), s.id]) }),
  'indexes.rebuild': (db, s) => db.indexes.rebuild({ name: s.name() }),

  // Later writes may pass a batch of messages, so these have no guard or token that such a write could end.
  publish: (_, s) => s.admin.publish(s.name(), s.value()),
  'pubsub.publish': (db, s) => callByName(db, 'pubsub.publish', [{ channel: s.name(), message: s.value() }]),
  'pubsub.send': (db, s) =>
    callByName(db, 'pubsub.send', [
      { publisher: s.newPublisher(), previous: 0, messages: [[1, s.name(), s.value()]] },
    ]).then(
      (outcomes) =>
        (outcomes as unknown[]).map((one) => (typeof one === 'number' ? { revision: one } : one))[0],
    ),

  'audit.log': (db, s) => db.audit.log({ operation: s.name() }).then(() => 'logged'),

  'tokens.create': (_, s) => s.admin.tokens.create({ name: s.name(), roles: [s.role()] }),
  'tokens.revoke': (_, s) => s.admin.tokens.revoke({ id: s.tokenId() }),
  'tokens.rotate': (_, s) => s.admin.tokens.rotate({ id: s.tokenId() }),
  'tokens.grant': (_, s) => s.admin.tokens.grant({ id: s.tokenId(), grants: s.grants() }),
  'roles.create': (_, s) => s.admin.roles.create({ name: s.name(), grants: s.grants() }),
  'roles.update': (_, s) => s.admin.roles.update({ role: s.name(), grants: s.grants() }),
  'roles.delete': (_, s) => s.admin.roles.delete({ role: s.name() }),
  'roles.grant': (_, s) => s.admin.roles.grant({ id: s.tokenId(), role: s.role() }),
  'roles.revoke': (_, s) => s.admin.roles.revoke({ id: s.tokenId(), role: s.role() }),

  cache: (db, s) => db.cache(s.id).set(s.name(), s.value()),
  'caches.begin': (db, s) => db.caches.begin({ name: s.id }),
  'caches.set': (db, s) => db.caches.set({ name: s.id, key: s.name(), value: s.value(), tags: [s.name()] }),
  'caches.delete': (db, s) => db.caches.delete({ name: s.id, key: s.name() }),
  'caches.deleteMany': (db, s) => db.caches.deleteMany({ name: s.id, keys: [s.name()] }),
  'caches.invalidate': (db, s) => db.caches.invalidate({ name: s.id, tags: [s.name()] }),
  'caches.clear': (db, s) => db.caches.clear({ name: s.id }),

  // Its `state` is that at the time of the answer, so this compares whether it has found the first ticket.
  'locks.enqueue': (db, s) =>
    db.locks
      .enqueue({ name: s.id, id: s.pick(['a', 'b']), ttl })
      .then(({ token }) => token === s.ticket.createRevision),
  'locks.release': (db, s) => db.locks.release({ name: s.id, id: s.pick(['a', 'b']) }),
  'locks.release with a token': (db, s) =>
    db.locks.release({ name: s.id, id: 'a', fencingToken: s.ticket.createRevision }),
  lock: (db, s) => s.keep(db.lock(s.newName(), { ttl })),
  elect: (db, s) => s.keep(db.elect(s.newName(), { ttl, onLeader: () => undefined })),
  register: (db, s) => s.keep(db.register(s.name(), { address: 'host:1', ttl })),

  limit: (db, s) => db.limit(s.name(), RULE),
  resetLimit: (db, s) => db.resetLimit(s.name()),
  'limits.take': (db, s) => db.limits.take({ key: s.name(), ...RULE }),
  'limits.add': (db, s) => db.limits.add({ key: s.name(), ttl }),
  'limits.count': (db, s) => db.limits.count({ key: s.name(), by: 1, ttl }),
  'limits.reset': (db, s) => db.limits.reset({ key: s.name() }),

  'schedules.remove': (db, s) => db.schedules.remove({ name: s.id }),
  'schedules.run': (db, s) => db.schedules.run({ name: s.id }),
  'schedules.pause': (db, s) => db.schedules.pause({ name: s.id }),
  'schedules.resume': (db, s) => db.schedules.resume({ name: s.id }),
}

/**
 * The writes that are not generated, by the name of the case that exempts them. docs/clients.md marks each
 * case with a comment, such as `<!-- case: renewals -->`.
 */
export const EXCEPTIONS: Readonly<Record<string, readonly string[]>> = {
  renewals: ['locks.renew', 'serviceInstances.renew', 'schedules.renew', 'audit.heartbeat'],
  'long-calls': ['limits.resetPrefix'],
  'read-before-write': ['schedule', 'schedules.runAndWait'],
}

/** Methods declare no effect, so those that only read are listed. */
export const READING_METHODS: readonly string[] = [
  'leader',
  'observeLeader',
  'services',
  'mirror',
  'subscribe',
]
