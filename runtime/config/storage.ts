/**
 * Answers questions about where a validated config keeps its data, so that callers need not take `storage` apart.
 *
 * `storage` has one of three forms: 'memory', the options of a data directory, or `{ postgres: { url, … } }`. One
 * PostgreSQL database can hold several stores, which differ by `postgres.schema` and `postgres.name`. So this file also
 * says how to identify such a store without revealing its password.
 *
 * Two rules that follow from the config are here too: after which failures a node is restarted, and how long a process
 * may go without polling for new writes.
 */
import { ConcordError } from '../../core/errors.ts'
import type { PasswordFunction } from './password.ts'
import type { PostgresConfig as PostgresData, StorageConfig } from './types.ts'

/** `storage.postgres`, with its defaults. */
export interface PostgresConfig extends Omit<PostgresData, 'password'> {
  /** Replaces the password of `url`. */
  readonly password?: string | PasswordFunction | undefined
}

export type FileStorageConfig = Omit<StorageConfig, 'postgres'>

export interface WithStorage {
  readonly storage: 'memory' | FileStorageConfig | { readonly postgres: PostgresConfig }
}

/** Returns the options of the data directory, or undefined if the data is not in a directory. */
export const filesIn = ({ storage }: WithStorage): FileStorageConfig | undefined =>
  storage === 'memory' || 'postgres' in storage ? undefined : storage

/** Returns the options of PostgreSQL, or undefined if the data is not in PostgreSQL. */
export const postgresIn = ({ storage }: WithStorage): PostgresConfig | undefined =>
  storage !== 'memory' && 'postgres' in storage ? storage.postgres : undefined

export const storageKindOf = (config: WithStorage): 'file' | 'memory' | 'postgres' =>
  config.storage === 'memory' ? 'memory' : postgresIn(config) === undefined ? 'file' : 'postgres'

/**
 * Lists the failures after which Concord replaces the failed node with a new one, while the application keeps its `db`
 * object. Each is a value of the error's `details.reason`:
 * - `history-lost`: PostgreSQL has lost writes that this process has already applied, for example in a failover.
 * - `removed`: the node was removed from its cluster.
 * - `ended`: the cluster was stopped in an orderly way, and a new cluster continues from its last backup.
 *
 * The last two lead to a restart only if a plugin adds and removes the cluster's members (`membershipPlugin`).
 */
export const restartReasons = (config: Restartable): readonly string[] => [
  ...(postgresIn(config)?.onLostHistory === 'reload' ? ['history-lost'] : []),
  ...(config.membershipPlugin === undefined ? [] : ['removed', 'ended']),
]

type Restartable = WithStorage & { readonly membershipPlugin?: string | undefined }

/** Returns the error's reason if it is one of `restartReasons`. Undefined means that the node is not replaced. */
export function restartReasonOf(config: Restartable, error: unknown): string | undefined {
  const reason = ConcordError.is(error) ? error.details?.['reason'] : undefined
  return restartReasons(config).find((restartReason) => restartReason === reason)
}

/**
 * Returns how long an idle process may wait between two polls of PostgreSQL.
 *
 * The limit comes from the plugin `auth`. It refuses access tokens after `staleMs` without contact with PostgreSQL,
 * because a token may have been revoked meanwhile. So an idle process polls after half of `staleMs` at the latest,
 * which leaves the other half for the answer.
 *
 * There is no limit if `auth` is off, or if its option `staleReads` keeps tokens accepted without contact.
 */
export function longestPollMs(
  plugins: Readonly<Record<string, Readonly<Record<string, unknown>> | false>>,
): number {
  const { staleMs, staleReads } = plugins['auth'] || {}
  return typeof staleMs === 'number' && staleReads !== true ? staleMs / 2 : Infinity
}

export interface WithContact extends WithStorage {
  readonly plugins: Parameters<typeof longestPollMs>[0]
  readonly raft: { readonly heartbeatMs: number }
}

/** Returns the configured pause between two contacts of an idle node with its leader or its database. */
export function contactPauseMs(config: WithContact): number {
  const postgres = postgresIn(config)
  if (postgres === undefined) return config.raft.heartbeatMs
  // While the database's notifications announce new entries, every second poll is enough.
  return Math.min(2 * postgres.pollMs, longestPollMs(config.plugins))
}

/**
 * Whether a text may contain the password of a database. That is so for a PostgreSQL URL, and for a string such as
 * `host=db password=x`, which PostgreSQL's client library libpq accepts.
 */
export const isConnectionString = (text: string): boolean => /\bpostgres(?:ql)?:\/|\bpassword=/i.test(text)

/**
 * Parses a PostgreSQL URL, and returns null if it is invalid. A URL for a Unix socket may have a user but no host, as
 * in `postgres://app@/db?host=/run/postgresql`. `URL.parse` refuses that, so the second attempt inserts a host.
 */
export const parsePostgresUrl = (url: string): URL | null =>
  URL.parse(url) ?? URL.parse(url.replace('@/', '@localhost/'))

/** Names a store without its credentials: `db.example.org:5432/app, schema concord, store default`. */
export function describeStore({ url, schema, name }: PostgresConfig): string {
  const { host, port, database } = serverOf(url)
  return `${host}:${port}/${database}, schema ${schema}, store ${name}`
}

/**
 * Returns a string that identifies the store, without the password. Host, port and database name are not enough for
 * that, because a hosted connection pooler may choose the database by the user, or by the URL's parameter `options`. So
 * the string includes those two as well.
 */
export function storeKeyOf(postgres: PostgresConfig): string {
  return JSON.stringify([serverOf(postgres.url), postgres.schema, postgres.name])
}

/**
 * Returns where a URL connects to, and as whom. What the URL leaves out comes from the variables that the driver `pg`
 * reads, such as `PGHOST`, or else from a default. The user is '' if neither the URL nor `PGUSER` names one.
 */
function serverOf(url: string): Record<'host' | 'port' | 'user' | 'database' | 'options', string> {
  const { hostname, port, pathname, username, searchParams } = parsePostgresUrl(url)!
  const { PGHOST, PGPORT, PGUSER, PGDATABASE } = process.env
  const user = searchParams.get('user') || username || PGUSER || ''
  return {
    host: searchParams.get('host') || hostname || searchParams.get('hostaddr') || PGHOST || 'localhost',
    port: searchParams.get('port') || port || PGPORT || '5432',
    user,
    database: pathname.slice(1) || PGDATABASE || user,
    options: searchParams.get('options') ?? '',
  }
}
