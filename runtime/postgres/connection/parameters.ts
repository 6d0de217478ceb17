/**
 * Refuses the parameters of a connection URL that Concord cannot honour.
 *
 * A URL may have been written for libpq, PostgreSQL's own client library, which knows more parameters than the driver
 * `pg` does. `pg` ignores a parameter that it does not know. So a demand for more security, or for another server,
 * would silently have no effect. For example, `gssencmode=require` would connect without the encryption that it
 * demands.
 *
 * `LIMITS` lists such parameters, with the values that do work. Any other value is an error at the start. So is a list
 * of several hosts or ports. All other parameters are let through, and docs/postgres.md says what they do.
 */
import { ConcordError } from '../../../core/errors.ts'

interface Limit {
  /** The values that work. If the list is empty, the parameter is refused with any value. */
  readonly accepted: readonly string[]
  /** A reason or a piece of advice, which is added to the error message. */
  readonly why?: string
}

/** The login methods that the parameter `require_auth` can name. `pg` supports only the first four. */
const AUTH_METHODS = ['password', 'md5', 'scram-sha-256', 'none', 'gss', 'sspi', 'oauth'] as const
export type AuthMethod = (typeof AUTH_METHODS)[number]

const NOT_IN_DRIVER = 'the driver pg does not support it'
const unsupported = (reason = NOT_IN_DRIVER): Limit => ({ accepted: [], why: reason })
const NO_OAUTH = unsupported('the driver pg does not support OAuth')
const NO_SCRAM_KEYS = unsupported('set storage.postgres.password instead')
const TLS_VERSIONS: Limit = { accepted: ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'] }

const LIMITS: Readonly<Record<string, Limit>> = {
  channel_binding: { accepted: ['disable', 'prefer', 'require'] },
  gssencmode: { accepted: ['disable', 'prefer'], why: 'the driver pg does not support GSSAPI' },
  min_protocol_version: { accepted: ['3.0'], why: 'the driver pg speaks no later protocol' },
  oauth_client_id: NO_OAUTH,
  oauth_client_secret: NO_OAUTH,
  oauth_issuer: NO_OAUTH,
  oauth_scope: NO_OAUTH,
  replication: { accepted: ['0', 'false', 'off', 'no'], why: 'Concord needs an ordinary session' },
  requirepeer: unsupported('Node.js cannot see who owns the other end of a socket'),
  scram_client_key: NO_SCRAM_KEYS,
  scram_server_key: NO_SCRAM_KEYS,
  service: unsupported('write the parameters of the service into the URL'),
  ssl_max_protocol_version: TLS_VERSIONS,
  ssl_min_protocol_version: TLS_VERSIONS,
  sslcertmode: { accepted: ['allow', 'disable'], why: 'Node.js cannot see whether the server asks for one' },
  sslcrldir: unsupported('join the lists in one file, and name it as sslcrl'),
  sslkeylogfile: unsupported('start Node.js with --tls-keylog instead'),
  sslnegotiation: { accepted: ['postgres', 'direct'] },
  sslsni: { accepted: ['1'], why: 'the driver pg always sends the name of the host' },
  target_session_attrs: {
    accepted: ['any', 'primary', 'read-write', 'prefer-standby'],
    why: 'Concord needs the primary',
  },
}

/** @throws `CONFIG_INVALID` - names the first parameter that cannot be honoured. */
export function checkParameters(parameters: ReadonlyMap<string, string>): void {
  for (const [name, value] of parameters) {
    if (/^(?:host|hostaddr|port)$/.test(name) && value.includes(','))
      throw invalidOption(
        'url',
        `found a list as ${name}, expected one server: an address that leads to the primary`,
      )
    const limit = Object.hasOwn(LIMITS, name) ? LIMITS[name] : undefined
    if (limit === undefined || limit.accepted.includes(value)) continue
    // If no value is accepted, leave the value out of the message, because it may be a secret.
    const text =
      limit.accepted.length === 0
        ? `found the parameter ${name}, expected none`
        : `found ${name} ${JSON.stringify(value)}, expected one of ${limit.accepted.join(', ')}`
    throw invalidOption('url', limit.why === undefined ? text : `${text}: ${limit.why}`)
  }
}

/**
 * Returns the login methods that a value of `require_auth` allows, and that `pg` supports. The value either lists the
 * allowed methods, or lists the forbidden ones, each with a `!`. For example, `!password,!md5` allows `scram-sha-256`
 * and `none`.
 *
 * @throws `CONFIG_INVALID` - the value has an unknown method, mixes the two forms, or allows no supported method.
 */
export function allowedMethods(requireAuth: string): AuthMethod[] {
  const isNegated = requireAuth.startsWith('!')
  const words = AUTH_METHODS.map((method) => (isNegated ? `!${method}` : method))
  const listed = requireAuth.split(',')
  const foundText = `found require_auth ${JSON.stringify(requireAuth)}`
  if (!listed.every((word) => words.includes(word)))
    throw invalidOption('url', `${foundText}, expected a list of ${words.join(', ')}`)
  const supported = AUTH_METHODS.slice(0, 4)
  const allowed = supported.filter((_, at) => listed.includes(words[at]!) !== isNegated)
  if (allowed.length > 0) return allowed
  throw invalidOption(
    'url',
    `${foundText}, expected it to allow a method of the driver pg: ${supported.join(', ')}`,
  )
}

/**
 * Creates the error for a wrong option.
 *
 * @param option the path of the option below `storage.postgres`, such as `url` or `tls.ca`.
 */
export function invalidOption(option: string, reason: string): ConcordError {
  const field = `storage.postgres.${option}`
  return new ConcordError('CONFIG_INVALID', `${field}: ${reason}`, { details: { field } })
}
