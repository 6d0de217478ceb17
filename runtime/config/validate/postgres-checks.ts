/**
 * Finds the mistakes in a config with `storage.postgres` that its schema does not catch: a malformed URL, a schema name
 * that PostgreSQL would refuse or shorten, and options that contradict each other.
 *
 * The URL may contain a password, so the messages describe what is wrong with it instead of quoting it.
 *
 * The parameter `sources` maps the path of each option that the user has set to where it was set, such as the config
 * itself or an environment variable. An option without an entry has its default. `placeOf` adds that origin to the path
 * in a message.
 */
import { type Layer, type Tree, sourceOf, valueAt } from '../load/layers.ts'
import { longestPollMs, parsePostgresUrl, postgresIn, type WithStorage } from '../storage.ts'
import type { CoreConfig } from '../types.ts'
import type { Finding } from './findings.ts'
import { isQuoted, unreplacedIn } from '../../../engine/helpers/odd-paths.ts'
import { asUnset, describe, placeOf, type Problem } from './problems.ts'

type Checked = Pick<CoreConfig, 'cluster' | 'shared'> & WithStorage

/** PostgreSQL truncates longer identifiers. */
const MAX_SCHEMA_BYTES = 63

/** Returns the problems of a config whose defaults are filled in. Returns none if it does not use PostgreSQL. */
export function problemsOfPostgres(
  config: Checked,
  sources: ReadonlyMap<string, Layer>,
  plugins: Readonly<Record<string, Tree | false>>,
): Problem[] {
  const postgres = postgresIn(config)
  if (postgres === undefined) return []
  const { url, schema, tls, pollMs, password, passwordFile } = postgres
  const staleMs = valueAt(plugins, ['auth', 'staleMs']) as number | undefined
  // One check for each path. A string is the message of a problem, and false or undefined means that the check has
  // passed.
  const messages: Record<string, string | false | undefined> = {
    'storage.postgres.url': problemOfUrl(url),
    'storage.postgres.passwordFile':
      password !== undefined &&
      passwordFile !== undefined &&
      'expected either password or passwordFile, found both',
    'storage.postgres.schema': problemOfSchema(schema),
    'storage.postgres.tls':
      typeof tls === 'object' &&
      (tls.cert === undefined) !== (tls.key === undefined) &&
      `expected both cert and key, or neither; found only ${tls.cert === undefined ? 'key' : 'cert'}`,
    'storage.postgres.pollMs':
      pollMs > longestPollMs(plugins) &&
      `expected at most half of plugins.auth.staleMs (${staleMs}), or an idle process would refuse tokens; found ${pollMs}`,
    storage: sources.has('storage.dir') && 'expected either dir or postgres, found both',
    cluster:
      config.cluster !== undefined &&
      'expected none with storage.postgres, where processes share the store through the database; found one',
    shared:
      config.shared &&
      'expected false with storage.postgres, where every process opens the store itself; found true',
  }
  return Object.entries(messages).flatMap(([path, message]) => {
    if (typeof message !== 'string') return []
    const problem = { path: placeOf(path, sourceOf(sources, path)), message }
    // An empty URL may come from a variable that is set only on another machine, such as the production server.
    // `asUnset` marks the problem, so that `concord config validate` can tell it from a mistake in the file.
    return path === 'storage.postgres.url' && url === '' ? asUnset(problem) : problem
  })
}

/** Returns what is wrong with the URL, or undefined if nothing is. */
function problemOfUrl(url: string): string | undefined {
  const expected = 'expected postgres://user:password@host:port/database'
  if (url === '') return `${expected}, found an empty text`
  // Look for a reference such as `${DATABASE_URL}`, which Concord does not replace with the value of the variable.
  const unreplaced = unreplacedIn(url)
  if (unreplaced?.isWhole)
    return `nothing replaces ${unreplaced.reference} here. Leave the option out, and set the variable CONCORD_STORAGE_POSTGRES_URL`
  if (/[\r\n]$/.test(url))
    return `${expected}, found a line end after it. Remove it from the secret, or save the env file with Unix line ends`
  if (isQuoted(url) || url !== url.trim()) return `${expected}, found quotes or spaces around it`
  if (!/^postgres(?:ql)?:\/\//.test(url)) return `${expected}, found a text that begins otherwise`
  // Look for a comma in the host part, as in `postgres://user@db1,db2/app`.
  if (/^[^/]*\/\/(?:[^/?#]*@)?[^/?#@]*,[^@]*$/.test(url))
    return `${expected}, found several hosts. Name one host: an address that leads to the primary`
  const parsed = parsePostgresUrl(url)
  // Refuse a URL whose password has an unencoded /, ? or #. Such a character ends the host early, which shows as an @
  // after the host. For example, `postgres://app:12/34@db/x` parses as the host `app`, the port 12 and the database
  // `34@db/x`. Messages that name the database would then reveal a part of the password.
  const isWhole =
    parsed !== null &&
    !parsed.hostname.includes(',') &&
    ![parsed.pathname, parsed.hash, ...parsed.searchParams.keys()].some((part) => part.includes('@'))
  if (isWhole) return undefined
  return `${expected}, found an invalid URL. Name one host, and encode the password with encodeURIComponent`
}

function problemOfSchema(schema: string): string | undefined {
  const bytes = Buffer.byteLength(schema)
  if (bytes > MAX_SCHEMA_BYTES) return `expected at most ${MAX_SCHEMA_BYTES} bytes, found ${bytes}`
  if (schema.startsWith('pg_'))
    return `expected a name without the prefix pg_, which PostgreSQL reserves; found ${describe(schema)}`
  return /[\0\p{Surrogate}]/u.test(schema)
    ? `expected text without NUL and lone surrogates, found ${describe(schema)}`
    : undefined
}

/**
 * Finds the settings that have no effect with PostgreSQL: the options under `raft`, the options of a data directory, and
 * a schema in the URL.
 */
export function unusedWithPostgres(config: WithStorage, sources: ReadonlyMap<string, Layer>): Finding[] {
  const postgres = postgresIn(config)
  if (postgres === undefined) return []
  const findings: Finding[] = [...sources]
    .filter(([path]) => /^(?:raft\.|storage\.(?!postgres\b))/.test(path))
    .map(([path, layer]) => `${placeOf(path, layer)} has no effect: storage.postgres is set`)
  // Two environments whose URLs differ only in the schema would share one store. Obeying the URL is no way out, because
  // an existing store would then seem empty.
  const schemaInUrl = schemaIn(postgres.url) ?? 'public'
  if (schemaInUrl !== 'public' && schemaInUrl !== postgres.schema && !sources.has('storage.postgres.schema'))
    findings.push({
      path: placeOf('storage.postgres.url', sources.get('storage.postgres.url')),
      message: `Concord ignores the schema ${describe(schemaInUrl)} in the URL, so URLs that differ only in it share one store. Set storage.postgres.schema: to that name for a new store, or to "${postgres.schema}" to keep an existing one`,
    })
  return findings
}

/** The schema that a URL selects for other programs: `?schema=` for Prisma, `?currentSchema=` for JDBC, or a search path. */
function schemaIn(url: string): string | undefined {
  const parameters = parsePostgresUrl(url)?.searchParams
  if (parameters === undefined) return undefined
  const inOptions = /search_path=([^\s,]+)/.exec(parameters.get('options') ?? '')?.[1]
  const named = ['schema', 'currentSchema', 'search_path'].map((name) => parameters.get(name))
  return named.find(Boolean) ?? inOptions
}
