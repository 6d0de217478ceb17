/** The three kinds of `storage` in a resolved config: memory, a directory, PostgreSQL. */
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

/** Undefined unless the data is in a directory. */
export const filesIn = ({ storage }: WithStorage): FileStorageConfig | undefined =>
  storage === 'memory' || 'postgres' in storage ? undefined : storage

/** Undefined unless the data is in PostgreSQL. */
export const postgresIn = ({ storage }: WithStorage): PostgresConfig | undefined =>
  storage !== 'memory' && 'postgres' in storage ? storage.postgres : undefined

export const storageKindOf = (config: WithStorage): 'file' | 'memory' | 'postgres' =>
  config.storage === 'memory' ? 'memory' : postgresIn(config) === undefined ? 'file' : 'postgres'

/** The values of `details.reason` of the failures after which a node starts again behind the same `db`. */
export const restartReasons = (config: Restartable): readonly string[] => [
  ...(postgresIn(config)?.onLostHistory === 'reload' ? ['history-lost'] : []),
  ...(config.membershipPlugin === undefined ? [] : ['removed', 'ended']),
]

type Restartable = WithStorage & { readonly membershipPlugin?: string | undefined }

/** Which of `restartReasons` a failure has; undefined if no other node follows it. */
export function restartReasonOf(config: Restartable, error: unknown): string | undefined {
  const reason = ConcordError.is(error) ? error.details?.['reason'] : undefined
  return restartReasons(config).find((each) => each === reason)
}

/** The longest time between two polls with which an idle process never refuses a token for lack of contact. */
export function longestPollMs(
  plugins: Readonly<Record<string, Readonly<Record<string, unknown>> | false>>,
): number {
  const { staleMs, staleReads } = plugins['auth'] || {}
  return typeof staleMs === 'number' && staleReads !== true ? staleMs / 2 : Infinity
}

/** Whether text may hold the password of a database: a URL of PostgreSQL, or the keywords of libpq. */
export const isConnectionString = (text: string): boolean => /\bpostgres(?:ql)?:\/|\bpassword=/i.test(text)

/** Also accepts a user without a host, as libpq does for a socket: `postgres://app@/db?host=/run/postgresql`. */
export const parsePostgresUrl = (url: string): URL | null =>
  URL.parse(url) ?? URL.parse(url.replace('@/', '@localhost/'))

/** Names a store without its credentials: `db.example.org:5432/app, schema concord, store default`. */
export function describeStore({ url, schema, name }: PostgresConfig): string {
  const { host, port, database } = serverOf(url)
  return `${host}:${port}/${database}, schema ${schema}, store ${name}`
}

/** Equal for configs of one store, whatever their password. Hosted poolers choose the database by the user, or by `options`. */
export function storeKeyOf(postgres: PostgresConfig): string {
  return JSON.stringify([serverOf(postgres.url), postgres.schema, postgres.name])
}

/** With the defaults of `pg` for what the URL leaves out. */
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
