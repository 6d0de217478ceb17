/**
 * The parameters of a connection URL that Concord cannot honour. `pg` ignores what it does not know, so a demand for more
 * security or for another server would silently have no effect. docs/postgres.md lists what the other parameters do.
 */
import { ConcordError } from '../../../core/errors.ts'

interface Limit {
  /** The values that work. */
  readonly accepted: readonly string[]
  readonly why?: string
}

/** The methods of `require_auth`. */
const AUTH_METHODS = ['password', 'md5', 'scram-sha-256', 'none', 'gss', 'sspi', 'oauth'] as const
export type AuthMethod = (typeof AUTH_METHODS)[number]

const NOT_IN_DRIVER = 'the driver pg does not support it'
const unsupported = (why = NOT_IN_DRIVER): Limit => ({ accepted: [], why })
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
    // The value of an unsupported parameter may be a secret.
    const text =
      limit.accepted.length === 0
        ? `found the parameter ${name}, expected none`
        : `found ${name} ${JSON.stringify(value)}, expected one of ${limit.accepted.join(', ')}`
    throw invalidOption('url', limit.why === undefined ? text : `${text}: ${limit.why}`)
  }
}

/**
 * The methods that a value of `require_auth` allows: those of its list, or all others if each has a `!`.
 *
 * @throws `CONFIG_INVALID`
 */
export function allowedMethods(requireAuth: string): AuthMethod[] {
  const isNegated = requireAuth.startsWith('!')
  const words = AUTH_METHODS.map((method) => (isNegated ? `!${method}` : method))
  const listed = requireAuth.split(',')
  const found = `found require_auth ${JSON.stringify(requireAuth)}`
  if (!listed.every((word) => words.includes(word)))
    throw invalidOption('url', `${found}, expected a list of ${words.join(', ')}`)
  const supported = AUTH_METHODS.slice(0, 4)
  const allowed = supported.filter((_, at) => listed.includes(words[at]!) !== isNegated)
  if (allowed.length > 0) return allowed
  throw invalidOption(
    'url',
    `${found}, expected it to allow a method of the driver pg: ${supported.join(', ')}`,
  )
}

/** @param option its path below `storage.postgres`. */
export function invalidOption(option: string, why: string): ConcordError {
  const field = `storage.postgres.${option}`
  return new ConcordError('CONFIG_INVALID', `${field}: ${why}`, { details: { field } })
}
