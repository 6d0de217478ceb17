/** Interprets `storage.postgres` and its URL. TLS is decided here, so that it does not vary with the version of `pg`. */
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
  /** Without the parameters that are interpreted here, and `query_timeout`. */
  readonly connectionString: string
  /** Undefined: plain text. */
  readonly tls: TlsTarget | undefined
  /** Is dialled instead of the host, which then only names the server. */
  readonly hostaddr: string | undefined
  readonly dbname: string | undefined
  readonly passfile: string | undefined
  readonly channelBinding: 'disable' | 'prefer' | 'require'
  /** Undefined: all. */
  readonly authMethods: readonly AuthMethod[] | undefined
}

export interface TlsTarget {
  /** Paths of PEM files. */
  readonly files: Readonly<Record<'ca' | 'cert' | 'key' | 'crl', string | undefined>>
  /** For each file, the parameter of the URL that names it; undefined if `storage.postgres.tls` does. */
  readonly fileParameters: Readonly<Record<keyof TlsTarget['files'], string | undefined>>
  /** The authorities of the operating system are trusted, beside those of Node.js. */
  readonly trustsSystem: boolean
  readonly passphrase: string | undefined
  readonly minVersion: SecureVersion | undefined
  readonly maxVersion: SecureVersion | undefined
  /** What is checked of the server's certificate. */
  readonly verify: 'nothing' | 'authority' | 'name'
  readonly servername: string | undefined
  /** The handshake begins at once, without PostgreSQL's request for it. */
  readonly isDirect: boolean
}

type Parameters = ReadonlyMap<string, string>

/** `query_timeout` is meant for the application's queries: it would end snapshots and the wait for a standby. */
const WITHHELD_PARAMETER = /^(?:ssl\w*|uselibpqcompat|query_timeout)(?:=|$)/
/** As in `pg`, and unlike in libpq, `prefer` and `require` verify the certificate and never fall back to plain text. */
const SSL_MODES = ['disable', 'no-verify', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full']
/** An `@` after the host: a password with an unescaped `/`, `?` or `#` has ended the host early. */
const MISPLACED_AT = /^[^/]*\/\/[^/?#]*(?:\/[^?]*|\?[^=]*|[^#]*#.*)@/

/** @throws `CONFIG_INVALID` - the URL is malformed, or has a parameter that cannot be honoured. */
export function targetOf(
  { url, tls }: Pick<DatabaseOptions, 'url' | 'tls'>,
  environment: NodeJS.ProcessEnv = process.env,
): Target {
  // Parts of the password would appear in messages, as the name of the host or the database.
  if (MISPLACED_AT.test(url)) throw malformedUrl()
  const [base = '', query = ''] = url.split(/\?(.*)/s)
  const others = query.split('&').filter((pair) => pair !== '' && !WITHHELD_PARAMETER.test(pair))
  // As in libpq, the last value of a parameter counts, and an empty one is none.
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

/** The parameter, if there is one, that cannot be honoured in plain text. */
function demandForTls(parameters: Parameters): string | undefined {
  if (parameters.get('sslnegotiation') === 'direct') return 'sslnegotiation=direct'
  return parameters.get('channel_binding') === 'require' ? 'channel_binding=require' : undefined
}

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
  if (parameters.get('uselibpqcompat') !== 'true' || !/^(?:prefer|require)$/.test(mode)) return mode
  return parameters.has('sslrootcert') ? 'verify-ca' : 'no-verify'
}

function tlsOf(mode: string, given: PostgresTlsOptions, parameters: Parameters): TlsTarget {
  const rootCert = parameters.get('sslrootcert')
  const ca = given.ca ?? (rootCert === 'system' ? undefined : rootCert)
  const ofClient = (name: string): string | undefined =>
    parameters.get('sslcertmode') === 'disable' ? undefined : parameters.get(name)
  // Any public authority would sign a certificate for some name, so the name is ignored only with a private one.
  const verified = mode === 'verify-ca' && ca !== undefined ? 'authority' : 'name'
  return {
    files: {
      ca,
      cert: given.cert ?? ofClient('sslcert'),
      key: given.key ?? ofClient('sslkey'),
      crl: parameters.get('sslcrl'),
    },
    fileParameters: {
      ca: given.ca === undefined ? 'sslrootcert' : undefined,
      cert: given.cert === undefined ? 'sslcert' : undefined,
      key: given.key === undefined ? 'sslkey' : undefined,
      crl: 'sslcrl',
    },
    trustsSystem: ca === undefined && rootCert === 'system',
    passphrase: parameters.get('sslpassword'),
    minVersion: parameters.get('ssl_min_protocol_version') as SecureVersion | undefined,
    maxVersion: parameters.get('ssl_max_protocol_version') as SecureVersion | undefined,
    verify: (given.verify ?? mode !== 'no-verify') ? verified : 'nothing',
    servername: given.servername,
    isDirect: parameters.get('sslnegotiation') === 'direct',
  }
}
