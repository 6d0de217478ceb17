/**
 * Checks that each built-in plugin still works while the plugin under test is on. This is part of `pluginConformance`,
 * the test that authors run on their plugins. A "probe" is a short function that uses the features of one built-in
 * plugin, and throws if a result is wrong. `BUILTINS` lists the probes in the order in which they run.
 *
 * Most probes use "samples", which are keys that the test has already written. A sample has a list of versions. Each
 * version has the value that was `written`, the `value` that `get` then returned, and the `revision`, which is the
 * number of that write in the store. The plugin under test may change values, so `get` is the reference for all other
 * ways to read. For example, if it turns 'Ada' into 'ada', a watch, a query and an HTTP GET must all give 'ada'.
 *
 * - `sample.expect(db, what, read)` throws unless `read` gives the `value` of the latest version.
 * - `sample.note(db, written)` adds a version after a probe has written the key.
 * - `sample.isReadAsWritten` says whether `get` has so far returned exactly what was written.
 * - `checks.unlessRefused(write)` gives undefined if the write is refused, which a plugin is allowed to do.
 * - `withDescription(description, call)` makes the call, and adds `description` to the message of its error.
 */
import { join } from 'node:path'
import type { Store } from '../../../../engine/api/store.ts'
import type { Value } from '../../../../core/api/types.ts'
import { isNonArrayObject } from '../../../../engine/plugin-host/definition-checks.ts'
import { fromJson } from '../../../../core/codec/tagged-json.ts'
import { ConcordError } from '../../../../core/errors.ts'
import { isTransformRefusal } from '../../../../core/hooks/tap-errors.ts'
import type { Concord } from '../../../lifecycle/embedded-node.ts'
import { type Checks, Inconclusive, expectValue, isSame, withDescription, shown } from './checks.ts'
import type { Sample } from './samples.ts'

/** What a probe works with. */
export interface ProbeContext {
  /** The node, for the services of its plugins. */
  readonly node: Concord
  /** The node or a client of it, with the permissions of an admin. */
  readonly db: Store
  /** The token of `db`; undefined if `auth` is off. */
  readonly token: string | undefined
  readonly samples: readonly Sample[]
  readonly checks: Checks
}

export interface Builtin {
  /**
   * Returns the built-in plugin's options for this test, given a temporary directory. They replace any options in the
   * test's config, which could name real ports, directories and services.
   */
  readonly options?: (dir: string) => object
  readonly probe?: (context: ProbeContext) => Promise<void>
  /** True if the probe needs only `db`, and not the node. It then also runs on a client and on simulated nodes. */
  readonly isPortable?: true
}

/** The name of the index, lock, token and other things that the probes create. */
const NAME = 'conformance'
/** The lifetime of a lock or a registration, in seconds. */
const TTL = 600

export const BUILTINS: Readonly<Record<string, Builtin>> = {
  'event-stream': { probe: probeEventStream, isPortable: true },
  query: { probe: probeQuery, isPortable: true },
  coordination: { probe: probeCoordination, isPortable: true },
  compression: { options: () => ({ threshold: 0 }), probe: probeCompression, isPortable: true },
  auth: { options: () => ({ embedded: 'trusted' }), probe: probeAuth, isPortable: true },
  http: { options: () => ({ port: 0, docs: false }), probe: probeHttp },
  // No probe, because this plugin sees no keys or values.
  autopilot: { options: () => ({ ephemeral: true }) },
  // No probe, because its items are kept apart from the application's keys, where the hooks of other plugins do not see
  // them.
  cache: {},
  // No probe, because its page shows what the routes of `http` return.
  console: {},
  'audit-log': { options: (dir) => ({ dir: join(dir, 'audit') }), probe: probeAuditLog },
  otel: { options: () => ({ exporter: 'none' }), probe: probeOtel },
  prometheus: { options: () => ({ listen: false, process: false }), probe: probePrometheus },
  // This probe must be last. It restores a backup, which gives the keys new revisions and ends their history.
  backup: { options: (dir) => ({ dir: join(dir, 'backups') }), probe: probeBackup },
}

// --------------------------------------------------------------------------------------- event-stream

async function probeEventStream(context: ProbeContext): Promise<void> {
  for (const sample of context.samples) {
    await probeMirror(context, sample)
    await probeWatch(context, sample)
    await probeHistory(context, sample)
  }
}

/** Checks that a mirror, which is a live local copy of some keys, has the right value at first and after a write. */
async function probeMirror({ db, checks }: ProbeContext, sample: Sample): Promise<void> {
  const { key } = sample
  const mirror = await withDescription(`a mirror of ${shown(key)}`, () => db.mirror({ prefix: key }))
  try {
    await sample.expect(db, 'a mirror', () => mirror.get(key))
    if (!(await sample.write(db, sample.versions[0]!.written, checks))) return
    await sample.expect(db, 'a change in a mirror', async () => {
      await mirror.reached(sample.latest.revision)
      return mirror.get(key)
    })
  } finally {
    await mirror.close()
  }
}

/**
 * Replays the key's changes with a watch. Each version must appear as the `value` of its own change, and as the
 * `previous` value of the next change.
 */
async function probeWatch({ db }: ProbeContext, { key, versions, latest }: Sample): Promise<void> {
  const changes = new Map<number, { value?: unknown; previous?: unknown }>()
  await withDescription(`a watch of ${shown(key)}`, async () => {
    for await (const batch of db.watch({ key, after: versions[0]!.revision - 1, previous: true })) {
      for (const change of batch.changes) changes.set(change.revision, change)
      if (batch.revision >= latest.revision) break
    }
  })
  const revisions = [...changes.keys()]
  for (const { revision, value } of versions) {
    await expectValue(`a watch of ${shown(key)}`, () => changes.get(revision)?.value, value)
    const next = changes.get(revisions[revisions.indexOf(revision) + 1] ?? -1)
    if (next !== undefined)
      await expectValue(`previous in a watch of ${shown(key)}`, () => next.previous, value)
  }
}

/** Checks the values in the key's history, and that a revert to the first version brings its value back. */
async function probeHistory({ db, checks }: ProbeContext, sample: Sample): Promise<void> {
  const { key, versions } = sample
  const description = `the history of ${shown(key)}`
  const { changes } = await withDescription(description, () => db.history({ key, limit: 5 }))
  for (const change of changes) {
    const version = versions.find(({ revision }) => revision === change.revision)
    if (version !== undefined) await expectValue(description, () => change.value, version.value)
  }
  // Skip the revert if the plugin changes written values. A revert writes the old value again, and the plugin may
  // change it a second time, with a result that the test cannot predict.
  if (!sample.isReadAsWritten) return
  const { revision, value } = versions[0]!
  const reverted = await withDescription(`a revert of ${shown(key)}`, () =>
    checks.unlessRefused(db.revert({ key, revision })),
  )
  if (reverted === undefined) return
  await sample.note(db, value)
  await expectValue(`a get after a revert of ${shown(key)}`, () => sample.latest.value, value)
}

// ---------------------------------------------------------------------------------------------- query

/** Finds each sample by its key, then by a field of its value, and then by that field with an index on it. */
async function probeQuery(context: ProbeContext): Promise<void> {
  const { db } = context
  for (const sample of context.samples) {
    const { key } = sample
    await sample.expect(
      db,
      'a query',
      async () => (await db.queryPage({ range: [key, key] })).entries[0]?.value,
    )
    const field = fieldOf(sample.latest.value)
    if (field === undefined) continue
    const isFound = async (): Promise<unknown> => {
      const { entries } = await db.queryPage({ prefix: key, where: field, limit: 1 })
      return entries[0]?.key === key ? entries[0].value : undefined
    }
    await sample.expect(db, `a query by ${shown(field)}`, isFound)
    // An index works on values as they are stored, so it cannot be used if a plugin transforms them, for example by
    // encryption. The store then throws an error that names the plugin, and the probe accepts that error. It can come
    // when the index is created, at a write, or at a query.
    try {
      await db.indexes.create({ name: NAME, prefix: key, path: field.path })
      await sample.expect(db, `a query by an index on ${shown(field.path)}`, isFound)
    } catch (error) {
      if (!isTransformRefusal(error)) throw error
    } finally {
      await db.indexes.drop({ name: NAME }).catch(() => {})
    }
  }
}

/**
 * Returns a query condition that the value meets, and that an index supports. For example, `{ id: 1 }` gives
 * `{ path: ['id'], eq: 1 }`. Undefined if neither the value nor one of its fields is a string, boolean or finite
 * number.
 */
function fieldOf(value: unknown): { path: string[]; eq: string | number | boolean } | undefined {
  const fields: [string[], unknown][] = isNonArrayObject(value)
    ? Object.entries(value).map(([name, item]) => [[name], item])
    : [[[], value]]
  for (const [path, eq] of fields) {
    if (typeof eq === 'string' || typeof eq === 'boolean' || Number.isFinite(eq))
      return { path, eq: eq as string | number | boolean }
  }
  return undefined
}

// --------------------------------------------------------------------------------------- coordination

/** Tries a lock, a rate limit and the registration of a service. */
async function probeCoordination({ db }: ProbeContext): Promise<void> {
  const lock = await withDescription('a lock', () => db.lock(NAME, { ttl: TTL, waitMs: 0 }))
  try {
    const second = (): Promise<unknown> =>
      db.lock(NAME, { ttl: TTL, waitMs: 0 }, () => 'the lock').catch(codeIf('LOCK_HELD'))
    await expectValue('a second caller of a lock', second, 'LOCK_HELD')
  } finally {
    await lock[Symbol.asyncDispose]()
  }
  await withDescription('a lock that was released', () => db.lock(NAME, { ttl: TTL, waitMs: 0 }, () => {}))

  const take = async (): Promise<boolean> =>
    (await db.limit(NAME, { limit: 1, window: 86_400, algorithm: 'token-bucket' })).ok
  await expectValue('a limit of one call', async () => [await take(), await take()], [true, false])
  await db.resetLimit(NAME)

  const address = 'conformance:1'
  const registration = await withDescription('register', () => db.register(NAME, { address, ttl: TTL }))
  try {
    const listed = async (): Promise<unknown> => {
      const services = await db.services(NAME)
      try {
        await services.reached(registration.revision)
        return services.get(registration.id)?.address
      } finally {
        await services.close()
      }
    }
    await expectValue('the address of a registered service', listed, address)
  } finally {
    await registration.close()
  }
}

/** Returns a handler for `catch` that turns an error with the expected code into that code, and rethrows others. */
const codeIf =
  (expected: string) =>
  (error: unknown): string => {
    if (ConcordError.is(error) && error.code === expected) return expected
    throw error
  }

// ----------------------------------------------------------------------------------------- the others

/** Writes samples without and with compression, and expects `get` to return the same value both times. */
async function probeCompression({ db, samples, checks }: ProbeContext): Promise<void> {
  for (const sample of samples.filter(({ isReadAsWritten }) => isReadAsWritten)) {
    const { key, latest } = sample
    for (const compress of [false, true]) {
      if ((await checks.unlessRefused(db.put(key, latest.written as Value, { compress }))) === undefined)
        break
      await sample.note(db, latest.written)
      await expectValue(
        `a get of ${shown(key)} with compress: ${compress}`,
        () => sample.latest.value,
        latest.value,
      )
    }
  }
}

/**
 * Checks that a read-only token can read but not write, and stops working when it is revoked. The value that it reads
 * is not compared, because a plugin may give each caller a different value.
 */
async function probeAuth({ db, samples }: ProbeContext): Promise<void> {
  const { key, latest } = samples[0]!
  const grants = [{ prefix: key, permissions: ['read' as const] }]
  const { id, token } = await withDescription('tokens.create', () => db.tokens.create({ name: NAME, grants }))
  await withDescription(`a get of ${shown(key)} with a token that may read it`, () => db.get(key, { token }))
  const write = (): Promise<unknown> =>
    db.put(key, latest.written as Value, { token }).catch(codeIf('FORBIDDEN'))
  await expectValue('a put with a token that may only read', write, 'FORBIDDEN')
  await withDescription('tokens.revoke', () => db.tokens.revoke({ id }))
  const read = (): Promise<unknown> => db.get(key, { token }).catch(codeIf('UNAUTHORIZED'))
  await expectValue('a get with a revoked token', read, 'UNAUTHORIZED')
}

async function probeHttp({ node, db, token, samples, checks }: ProbeContext): Promise<void> {
  const headers = { connection: 'close', ...(token !== undefined && { authorization: `Bearer ${token}` }) }
  // For this route, `http` makes a call of its own, which the plugin under test must not refuse.
  const health = await fetch(`${node.plugin('http').url!}/api/v1/health`, { headers })
  const report = await health.text()
  if (!health.ok) throw new Error(`a GET of /health failed: ${report}`)
  // Leave out the keys `.` and `..`, because a URL cannot have them as path segments.
  for (const sample of samples.filter(({ key }) => !/^\.\.?$/.test(key))) {
    const response = await fetch(`${node.plugin('http').url!}/api/v1/kv/${encodeURIComponent(sample.key)}`, {
      headers,
    })
    const body = (await response.json()) as { data?: { value?: unknown }; error?: { message: string } }
    // Skip the check if the plugin is known to refuse calls from other processes. A separate check, through a client
    // (one-node.ts), decides whether the plugin does so on purpose.
    if (!response.ok && checks.taps.refusesClients)
      throw new Inconclusive(`it refuses a GET of ${shown(sample.key)}`)
    await sample.expect(db, 'a GET', () => {
      if (!response.ok) throw new Error(`status ${response.status}: ${body.error?.message}`)
      return fromJson(body.data?.value)
    })
  }
}

async function probeAuditLog({ db, samples }: ProbeContext): Promise<void> {
  const { key } = samples[0]!
  const isLogged = async (): Promise<boolean> =>
    (await db.audit.query({ key, limit: 1 }).toArray()).length > 0
  await expectValue(`whether the audit log has the write of ${shown(key)}`, isLogged, true)
  await expectValue('audit.verify', async () => (await db.audit.verify()).result, 'intact')
}

async function probeOtel({ node, db, samples }: ProbeContext): Promise<void> {
  const sample = samples[0]!
  await sample.expect(db, 'a traced get', () => node.plugin('otel').withSpan(NAME, () => db.get(sample.key)))
}

/** Checks that the metrics can be collected, and that no two of them have the same name. */
async function probePrometheus({ node }: ProbeContext): Promise<void> {
  const text = await withDescription('a scrape', () => node.plugin('prometheus').text())
  const names = [...text.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name)
  const twice = names.find((name, at) => names.indexOf(name) !== at)
  if (twice !== undefined) throw new Error(`a scrape has two metrics of the name ${twice}`)
}

/** Takes a backup, overwrites or deletes each sample, and expects a restore to bring the values back. */
async function probeBackup({ db, samples, checks }: ProbeContext): Promise<void> {
  const { name } = await withDescription('backup.create', () => db.backup.create())
  await expectValue('the problem of a backup', async () => (await db.backup.verify({ name })).problem, null)
  for (const { key, versions, latest } of samples) {
    const otherVersion = versions.find(({ written }) => !isSame(written, latest.written))
    await checks.unlessRefused<unknown>(
      otherVersion === undefined ? db.delete(key) : db.put(key, otherVersion.written as Value),
    )
  }
  await withDescription('backup.restore', () => db.backup.restore({ name, keepTtl: true }))
  for (const { key, latest } of samples)
    await expectValue(`a get of ${shown(key)} after a restore`, () => db.get(key), latest.value)
}
