/** Turns `storage.postgres` into the options of `pg`. TLS is decided here, so that it does not vary with the version of `pg`. */
import { readFile } from 'node:fs/promises'
import type { ConnectionOptions } from 'node:tls'
import { ConcordError, messageOf } from '../../../core/errors.ts'

export interface DatabaseOptions {
  readonly url: string
  readonly schema: string
  /** Overrides `sslmode` of the URL. */
  readonly tls?: boolean | TlsFiles | undefined
  /** The connection is dropped if the server sends nothing for this long while a response is due. */
  readonly timeoutMs: number
}

interface TlsFiles {
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
  readonly servername?: string | undefined
  /** Default: true. */
  readonly verify?: boolean | undefined
}

export interface Target {
  /** Without the parameters for TLS and `query_timeout`. */
  readonly connectionString: string
  readonly ssl: false | ConnectionOptions
}

/** `query_timeout` is meant for the application's queries: it would end snapshots and the wait for a standby. */
const WITHHELD_PARAMETER = /^(?:ssl|sslmode|sslrootcert|sslcert|sslkey|uselibpqcompat|query_timeout)(?:=|$)/
/** As in `pg`, and unlike in libpq, `prefer` and `require` verify the certificate and never fall back to plain text. */
const SSL_MODES = ['disable', 'no-verify', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full']
/** An `@` after the host: a password with an unescaped `/`, `?` or `#` has ended the host early. */
const MISPLACED_AT = /^[^/]*\/\/[^/?#]*(?:\/[^?]*|\?[^=]*|[^#]*#.*)@/

/** @throws `CONFIG_INVALID` - the URL is malformed, or a file for TLS cannot be read. */
export async function targetOf(
  { url, tls }: Pick<DatabaseOptions, 'url' | 'tls'>,
  environment: NodeJS.ProcessEnv = process.env,
): Promise<Target> {
  // Parts of the password would appear in messages, as the name of the host or the database.
  if (MISPLACED_AT.test(url)) throw malformedUrl()
  const [base = '', query = ''] = url.split(/\?(.*)/s)
  const others = query.split('&').filter((pair) => pair !== '' && !WITHHELD_PARAMETER.test(pair))
  const connectionString = others.length === 0 ? base : `${base}?${others.join('&')}`
  const parameters = new URLSearchParams(query)
  const mode = tls === undefined ? sslModeOf(parameters, environment) : tls ? 'verify-full' : 'disable'
  if (mode === 'disable') return { connectionString, ssl: false }

  const given = typeof tls === 'object' ? tls : {}
  const rootCert = parameters.get('sslrootcert')
  const ca = await readPem('ca', given.ca ?? (rootCert === 'system' ? null : rootCert))
  const cert = await readPem('cert', given.cert ?? parameters.get('sslcert'))
  const key = await readPem('key', given.key ?? parameters.get('sslkey'))
  const ssl: ConnectionOptions = {
    ...ca,
    ...cert,
    ...key,
    rejectUnauthorized: given.verify ?? mode !== 'no-verify',
    ...(given.servername !== undefined && { servername: given.servername }),
    // Any public authority would sign a certificate for some name, so the name is ignored only with a private one.
    ...(mode === 'verify-ca' && ca !== undefined && { checkServerIdentity: () => undefined }),
  }
  return { connectionString, ssl }
}

export function malformedUrl(): ConcordError {
  const expected =
    'postgres://user:password@host:port/database, with / ? # @ % in the password percent-encoded'
  return invalid('url', `found a malformed URL, expected ${expected}`)
}

function sslModeOf(parameters: URLSearchParams, environment: NodeJS.ProcessEnv): string {
  const ssl = parameters.get('ssl')
  const bySsl = ssl === null || ssl === 'no-verify' ? ssl : /^(?:0|false)$/.test(ssl) ? 'disable' : 'require'
  const byFiles = parameters.has('sslrootcert') || parameters.has('sslcert') ? 'require' : undefined
  const mode = parameters.get('sslmode') ?? bySsl ?? byFiles ?? (environment['PGSSLMODE'] || 'disable')
  if (SSL_MODES.includes(mode)) return mode
  throw invalid('url', `found sslmode ${JSON.stringify(mode)}, expected one of ${SSL_MODES.join(', ')}`)
}

async function readPem(field: string, path: string | null): Promise<Record<string, string> | undefined> {
  if (path === null) return undefined
  try {
    return { [field]: await readFile(path, 'utf8') }
  } catch (error) {
    // The message of the error has the path, which may be a private key that was given instead of its file.
    const why = path.includes('-----BEGIN') ? 'found PEM text, expected the path of a file' : messageOf(error)
    throw invalid(`tls.${field}`, why)
  }
}

function invalid(option: string, why: string): ConcordError {
  const field = `storage.postgres.${option}`
  return new ConcordError('CONFIG_INVALID', `${field}: ${why}`, { details: { field } })
}
