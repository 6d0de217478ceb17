/**
 * Turns the option `storage.postgres` and its URL into a `Target`: the settings that are needed to connect to the
 * server.
 *
 * The driver `pg` could parse the whole URL, but what it does with the TLS parameters varies with its version. So this
 * file removes those parameters from the URL and interprets them itself. For example,
 * `postgres://db/app?sslmode=require&application_name=shop` becomes the URL `postgres://db/app?application_name=shop`
 * for `pg`, and TLS settings that verify the server's certificate and name.
 *
 * Most names of parameters come from libpq, PostgreSQL's own client library, which `psql` uses.
 */
import type { SecureVersion } from 'node:tls'
import type { ConcordError } from '../../../core/errors.ts'
import type { PasswordFunction } from '../../config/password.ts'
import type { PostgresTlsOptions } from '../../config/types.ts'
import { type AuthMethod, allowedMethods, checkParameters, invalidOption } from './parameters.ts'

export interface DatabaseOptions {
  readonly url: string
  readonly schema: string
  /** Overrides the password of the URL. */
  readonly password?: string | PasswordFunction | undefined
  /** Overrides the password of the URL. */
  readonly passwordFile?: string | undefined
  /** Overrides `sslmode` of the URL. */
  readonly tls?: boolean | PostgresTlsOptions | undefined
  /** The connection is dropped if the server sends nothing for this long while a response is due. */
  readonly timeoutMs: number
}

export interface Target {
  /** The URL for `pg`, without the TLS parameters and `query_timeout`. */
  readonly connectionString: string
  /** Undefined if the connection is not encrypted. */
  readonly tls: TlsTarget | undefined
  /** An IP address to connect to in place of the URL's host. The host then serves only as the server's name. */
  readonly hostaddr: string | undefined
  /** The parameter `dbname`. `pg` ignores it, so connector.ts checks that it names the database that `pg` uses. */
  readonly dbname: string | undefined
  /** The path of a file of passwords, in the format of `~/.pgpass`. */
  readonly passfile: string | undefined
  /** Whether the login is tied to the TLS connection, so that someone in the middle cannot relay it. */
  readonly channelBinding: 'disable' | 'prefer' | 'require'
  /** The login methods that the server may ask for, according to `require_auth`. Undefined allows all methods. */
  readonly authMethods: readonly AuthMethod[] | undefined
}

export interface TlsTarget {
  /** The paths of the PEM files: trusted authorities, the client's certificate, its key, and revocation lists. */
  readonly files: Readonly<Record<'ca' | 'cert' | 'key' | 'crl', string | undefined>>
  /** For each file, the parameter of the URL that names it; undefined if `storage.postgres.tls` does. */
  readonly fileParameters: Readonly<Record<keyof TlsTarget['files'], string | undefined>>
  /** The authorities of the operating system are trusted, beside those of Node.js. */
  readonly trustsSystem: boolean
  readonly passphrase: string | undefined
  readonly minVersion: SecureVersion | undefined
  readonly maxVersion: SecureVersion | undefined
  /**
   * What is checked in the server's certificate. `authority` checks that a trusted authority has signed it. `name` also
   * checks that it was issued for this server.
   */
  readonly verify: 'nothing' | 'authority' | 'name'
  readonly servername: string | undefined
  /** The client begins the TLS handshake at once (`sslnegotiation=direct`), without first asking the server for TLS. */
  readonly isDirect: boolean
}

type Parameters = ReadonlyMap<string, string>

/**
 * Matches the parameters that `pg` does not get: the TLS parameters, and `query_timeout`. A `query_timeout` in the URL
 * is meant for the application's own queries. Here it would cut off the transfer of a snapshot of the store, or a
 * commit that waits for a replica.
 */
const WITHHELD_PARAMETER = /^(?:ssl\w*|uselibpqcompat|query_timeout)(?:=|$)/
/**
 * The accepted values of `sslmode`. `prefer` and `require` verify the certificate and never fall back to plain text.
 * `pg` treats them the same way, whereas libpq is less strict.
 */
const SSL_MODES = ['disable', 'no-verify', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full']
/**
 * Matches a URL that has an `@` after its host. That happens if the password contains an unescaped `/`, `?` or `#`. In
 * `postgres://ada:12/34@db/app`, a parser would take `ada:12` for the host and port.
 */
const MISPLACED_AT = /^[^/]*\/\/[^/?#]*(?:\/[^?]*|\?[^=]*|[^#]*#.*)@/

/** @throws `CONFIG_INVALID` - the URL is malformed, or has a parameter that cannot be honoured. */
export function targetOf(
  { url, tls }: Pick<DatabaseOptions, 'url' | 'tls'>,
  environment: NodeJS.ProcessEnv = process.env,
): Target {
  // Refuse an unescaped password. Parts of it would be parsed as the host or the database, and appear in messages.
  if (MISPLACED_AT.test(url)) throw malformedUrl()
  const [base = '', query = ''] = url.split(/\?(.*)/s)
  const others = query.split('&').filter((pair) => pair !== '' && !WITHHELD_PARAMETER.test(pair))
  // If a parameter is repeated, its last value counts, as in libpq. Empty values are ignored. The environment variable
  // comes first, so that the URL overrides it.
  const written: [string, string][] = [
    ['sslnegotiation', environment['PGSSLNEGOTIATION'] ?? ''],
    ...new URLSearchParams(query),
  ]
  const parameters = new Map(written.filter(([, value]) => value !== ''))
  checkParameters(parameters)
  const mode = tls === undefined ? sslModeOf(parameters, environment) : tls ? 'verify-full' : 'disable'
  const demand = demandForTls(parameters)
  if (mode === 'disable' && demand !== undefined) {
    const cause = tls === false ? 'storage.postgres.tls' : 'sslmode'
    throw invalidOption('url', `found ${demand}, which needs TLS, and ${cause} turns that off`)
  }
  const requireAuth = parameters.get('require_auth')
  return {
    connectionString: others.length === 0 ? base : `${base}?${others.join('&')}`,
    tls: mode === 'disable' ? undefined : tlsOf(mode, typeof tls === 'object' ? tls : {}, parameters),
    hostaddr: parameters.get('hostaddr'),
    dbname: parameters.get('dbname'),
    passfile: parameters.get('passfile'),
    channelBinding: (parameters.get('channel_binding') ?? 'disable') as Target['channelBinding'],
    authMethods: requireAuth === undefined ? undefined : allowedMethods(requireAuth),
  }
}

export function malformedUrl(): ConcordError {
  const expected =
    'postgres://user:password@host:port/database, with / ? # @ % in the password percent-encoded'
  return invalidOption('url', `found a malformed URL, expected ${expected}`)
}

/** Returns a parameter of the URL that works only with TLS, if there is one. */
function demandForTls(parameters: Parameters): string | undefined {
  if (parameters.get('sslnegotiation') === 'direct') return 'sslnegotiation=direct'
  return parameters.get('channel_binding') === 'require' ? 'channel_binding=require' : undefined
}

/**
 * Determines the TLS mode if the option `tls` is not set. The first of these that is present decides:
 * - The parameter `sslmode`.
 * - The parameter `ssl`.
 * - The parameter `sslrootcert` or `sslcert`, which implies `require`.
 * - The environment variable `PGSSLMODE`.
 * - `requiressl=1`, or a parameter that works only with TLS. These also imply `require`.
 *
 * Without any of them, TLS is off.
 */
function sslModeOf(parameters: Parameters, environment: NodeJS.ProcessEnv): string {
  const ssl = parameters.get('ssl')
  const bySsl =
    ssl === undefined || ssl === 'no-verify' ? ssl : /^(?:0|false)$/.test(ssl) ? 'disable' : 'require'
  const hasFiles = parameters.has('sslrootcert') || parameters.has('sslcert')
  const isImplied = demandForTls(parameters) !== undefined || parameters.get('requiressl') === '1'
  const byDefault = environment['PGSSLMODE'] || (isImplied ? 'require' : 'disable')
  const mode = parameters.get('sslmode') ?? bySsl ?? (hasFiles ? 'require' : byDefault)
  if (!SSL_MODES.includes(mode))
    throw invalidOption(
      'url',
      `found sslmode ${JSON.stringify(mode)}, expected one of ${SSL_MODES.join(', ')}`,
    )
  // `uselibpqcompat=true` asks for the weaker checks that libpq makes for `prefer` and `require`.
  if (parameters.get('uselibpqcompat') !== 'true' || !/^(?:prefer|require)$/.test(mode)) return mode
  return parameters.has('sslrootcert') ? 'verify-ca' : 'no-verify'
}

/** Merges the option `storage.postgres.tls` (`options`) with the parameters of the URL. The option takes precedence. */
function tlsOf(mode: string, options: PostgresTlsOptions, parameters: Parameters): TlsTarget {
  const rootCert = parameters.get('sslrootcert')
  const ca = options.ca ?? (rootCert === 'system' ? undefined : rootCert)
  const ofClient = (name: string): string | undefined =>
    parameters.get('sslcertmode') === 'disable' ? undefined : parameters.get(name)
  // `verify-ca` skips the check of the server's name. Allow that only if the user has named the authority. Anyone can
  // get a certificate for some name from a public authority, so its signature alone proves nothing.
  const verified = mode === 'verify-ca' && ca !== undefined ? 'authority' : 'name'
  return {
    files: {
      ca,
      cert: options.cert ?? ofClient('sslcert'),
      key: options.key ?? ofClient('sslkey'),
      crl: parameters.get('sslcrl'),
    },
    fileParameters: {
      ca: options.ca === undefined ? 'sslrootcert' : undefined,
      cert: options.cert === undefined ? 'sslcert' : undefined,
      key: options.key === undefined ? 'sslkey' : undefined,
      crl: 'sslcrl',
    },
    trustsSystem: ca === undefined && rootCert === 'system',
    passphrase: parameters.get('sslpassword'),
    minVersion: parameters.get('ssl_min_protocol_version') as SecureVersion | undefined,
    maxVersion: parameters.get('ssl_max_protocol_version') as SecureVersion | undefined,
    verify: (options.verify ?? mode !== 'no-verify') ? verified : 'nothing',
    servername: options.servername,
    isDirect: parameters.get('sslnegotiation') === 'direct',
  }
}
