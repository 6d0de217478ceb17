// The config, data and tokens of the tests of this folder.

import { readFile } from 'node:fs/promises'
import type { TestContext } from 'node:test'
import {
  type BackupPlace,
  type Concord,
  type Config,
  connect,
  open,
  type Store,
} from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { call } from '../../engine/plugin-host/surfaces.ts'
import { pluginsWithOperations, recordsOf } from './operations.ts'

/** What the examples refer to. */
export interface Fixture {
  /** Id of a token with the role `spare`. */
  readonly spareToken: string
  /** The revision that has created the key of a schedule's run. */
  readonly runRevision: number
  /** The fencing token of the lock `app/held`. */
  readonly fencingToken: number
  /** Name of a backup. */
  readonly backup: string
  /** A revision of `app/k`. */
  readonly revision: number
  /** An address at which no member listens. Default: one in the simulated network. */
  readonly address: string
}

/** Keeps backups in memory. */
export class MemoryPlace implements BackupPlace {
  readonly name = 'memory'
  readonly #files = new Map<string, Uint8Array>()
  /** While set, a read of a whole file returns its first bytes, and then waits for this promise. */
  stall: Promise<void> | undefined

  async list() {
    return [...this.#files].map(([name, { length }]) => ({ name, sizeBytes: length, modifiedMs: 0 }))
  }

  async *read(
    name: string,
    range?: { readonly from: number; readonly to: number },
  ): AsyncGenerator<Uint8Array, void, void> {
    const bytes = this.#files.get(name)!
    if (range !== undefined) return yield bytes.subarray(range.from, range.to)
    yield bytes.subarray(0, 16)
    await this.stall
    yield bytes.subarray(16)
  }

  async write(name: string, file: string) {
    this.#files.set(name, await readFile(file))
  }

  async remove(name: string) {
    this.#files.delete(name)
  }
}

/** All plugins that have operations are on. The application itself needs no token. */
export const configWith = (place = new MemoryPlace(), more: Config['plugins'] = {}) =>
  ({
    log: { level: 'silent' },
    // These tests check permissions, so no deadline may end a call first.
    timeoutMs: 2e9,
    pluginTimeoutMs: 2e9,
    plugins: {
      ...Object.fromEntries(pluginsWithOperations.map((name) => [name, true])),
      auth: { embedded: 'trusted' },
      backup: { place: () => place },
      http: { listen: false },
      ...more,
    },
  }) satisfies Config

export const users = (
  prefix: string,
  count: number,
  group = (at: number): string => (at % 2 === 0 ? 'a' : 'b'),
) =>
  Array.from({ length: count }, (_, at) => ({
    key: `${prefix}${at}`,
    value: { email: `${prefix}${at}@example.org`, group: group(at), rank: at },
  }))

export async function putAll(db: Store, items: ReturnType<typeof users>): Promise<void> {
  for (let at = 0; at < items.length; at += 500) await db.putMany(items.slice(at, at + 500))
}

/** Writes the data that the examples need. */
export async function fill(db: Store, keys = 10): Promise<Fixture> {
  await db.tokens.create({ name: 'owner', roles: ['admin'] })
  await db.roles.create({ name: 'spare', grants: [] })
  const { id } = await db.tokens.create({ name: 'spare', roles: ['spare'] })
  await db.indexes.create({ name: 'email', path: 'email', unique: true })
  await db.indexes.create({ name: 'group', path: 'group' })
  await db.indexes.create({ name: 'rank', path: 'rank' })
  await putAll(db, users('app/user/', keys))
  // The first message activates the slice, by a write of its own.
  await db.publish('app/news', 0)
  const { name } = await db.backup.create()
  // Written after the backup, so that a restore shows.
  const [written] = await db.putMany(['app/k', 'app/n'].map((key) => ({ key, value: 1 })))
  await db.cache('app/pages').set('a', 1, { tags: ['t'] })
  // A reset that finds no counter writes nothing.
  await db.limit('app/counted', { limit: 1, window: 86_400 })
  // Nor does the end of a pause without a pause, or the renewal of a run or a lock without its key.
  for (const job of ['app/nightly', 'app/paused']) await (await db.schedule(job, '@yearly', () => {})).close()
  await db.schedules.pause({ name: 'app/paused' })
  const run = await db.put('schedules/app/running/run', { scheduleFormat: 1, id: 'a' })
  const ticket = await call(db, 'locks.enqueue', { name: 'app/held', id: 'a', ttl: 600 })
  await db.put('beats/app/a', { concordHeartbeat: 600 }, { ttl: 600 })
  return {
    spareToken: id,
    backup: name,
    revision: written!.revision,
    address: 'n9:4100',
    runRevision: run.revision,
    fencingToken: (ticket as { token: number }).token,
  }
}

/** All that the examples can change in the replicated state, except the callers' own tokens. */
export async function stateOf(db: Store): Promise<unknown> {
  const entries = (await recordsOf(db.entries())).map(({ key, revision }) => [key, revision])
  const tokens = (await db.tokens.list()).filter(({ name }) => name !== CALLER)
  return {
    entries,
    tokens: tokens.map(({ id, roles, grants }) => ({ id, roles, grants })),
    roles: (await db.roles.list()).filter(({ name }) => !name.startsWith(CALLER)),
    cached: await db.cache('app/pages').get('a'),
    indexes: await db.indexes.list(),
    backups: (await db.backup.list()).map(({ name }) => name),
  }
}

export const CALLER = 'caller'

/** A token with all permissions, until `lose` has taken effect. */
interface DoomedToken {
  readonly token: string
  readonly lose: () => Promise<unknown>
}

/** A way in which a token loses its permissions. */
export interface Loss {
  readonly name: string
  readonly code: 'UNAUTHORIZED' | 'FORBIDDEN'
  /** It takes effect `seconds` after `lose`, or after `issue`, without a change of the state. */
  readonly byTime?: true
  issue(db: Store, seconds: number): Promise<DoomedToken>
}

const losing =
  (lose: (db: Store, id: string, seconds: number) => Promise<unknown>): Loss['issue'] =>
  async (db, seconds) => {
    const { id, token } = await db.tokens.create({ name: CALLER, roles: ['admin'] })
    return { token, lose: () => lose(db, id, seconds) }
  }

let roles = 0

export const LOSSES: readonly Loss[] = [
  { name: 'revoked', code: 'UNAUTHORIZED', issue: losing((db, id) => db.tokens.revoke({ id })) },
  { name: 'rotated', code: 'UNAUTHORIZED', issue: losing((db, id) => db.tokens.rotate({ id })) },
  {
    name: 'past its overlap',
    code: 'UNAUTHORIZED',
    byTime: true,
    issue: losing((db, id, overlap) => db.tokens.rotate({ id, overlap })),
  },
  {
    name: 'expired',
    code: 'UNAUTHORIZED',
    byTime: true,
    async issue(db, ttl) {
      const { token } = await db.tokens.create({ name: CALLER, roles: ['admin'], ttl })
      return { token, lose: async () => undefined }
    },
  },
  {
    name: 'without its role',
    code: 'FORBIDDEN',
    issue: losing((db, id) => db.roles.revoke({ id, role: 'admin' })),
  },
  {
    name: 'of a deleted role',
    code: 'FORBIDDEN',
    async issue(db) {
      const role = `${CALLER}-${++roles}`
      await db.roles.create({
        name: role,
        grants: [{ prefix: '*', permissions: ['read', 'write', 'delete', 'admin'] }],
      })
      const { token } = await db.tokens.create({ name: CALLER, roles: [role] })
      return { token, lose: () => db.roles.delete({ role }) }
    },
  },
]

/** A cluster on the simulated clock, which ends with the test. */
export async function simulated(t: TestContext, options: Parameters<typeof testCluster>[0]) {
  const cluster = await testCluster(options)
  t.after(() => cluster.close())
  return cluster
}

/** A node in `dir`, and its store on every surface. */
export async function openSurfaces(dir: string, config: Config) {
  const db: Concord = await open({ ...config, storage: { dir, fsync: 'never' } })
  const url = db.plugin('http').url!
  const { token } = await db.tokens.create({ name: 'connection', roles: ['none'] })
  const socket = await connect(dir)
  const http = await connect(url, { token })
  const stores: Readonly<Record<string, Store>> = {
    'open()': db,
    'the socket': socket,
    'connect() over HTTP': http,
  }
  const close = async (): Promise<void> => {
    await Promise.all([socket.close(), http.close()])
    await db.close()
  }
  return { db, url, stores, close }
}
