/** What to do about a connection that has failed. The messages of Node.js and the server name the cause, but no option of Concord. */
import type { PasswordSource } from './password.ts'

/** Codes of OpenSSL for a certificate that no trusted authority has signed. */
const UNTRUSTED = /SELF_SIGNED|^UNABLE_TO_(?:GET_ISSUER_CERT|VERIFY_LEAF_SIGNATURE)/
const TOO_MANY_CONNECTIONS = '53300'
const NOT_IN_HBA_CONF = '28000'

/** Of the server, also with PAM or LDAP, and of PgBouncer. Only the first has a code of its own. */
const INVALID_PASSWORD = '28P01'
const LOGIN_FAILED = /(?:password|SASL|PAM|LDAP) authentication failed/

/**
 * Returns advice to append to the message of the error, or an empty string for an unknown cause.
 *
 * @param password its source, if the config names one.
 */
export function adviceFor(error: unknown, password?: PasswordSource): string {
  const facts = error as { code?: string; message?: string }
  const isRefused = facts.code === INVALID_PASSWORD || LOGIN_FAILED.test(facts.message ?? '')
  const advice = isRefused ? refusedPassword(password) : nextStep(facts)
  return advice === undefined ? '' : `. ${advice}`
}

function refusedPassword(source: PasswordSource | undefined): string {
  const refused = `The password${source === undefined ? '' : ` from ${source.name}`} was refused`
  return source?.canChange === true
    ? `${refused}; each new connection takes it from there again`
    : `${refused}. If it changes while the process runs, set storage.postgres.passwordFile, or a function as storage.postgres.password`
}

function nextStep({ code = '', message = '' }: { code?: string; message?: string }): string | undefined {
  if (UNTRUSTED.test(code))
    return "Set storage.postgres.tls.ca to the file with your provider's certificate authority. Unlike in psql, sslmode=require verifies the server; sslmode=no-verify only encrypts"
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return 'Use a host of the certificate in the URL, or set storage.postgres.tls.servername to one'
  if (message.includes('does not support SSL'))
    return 'Turn TLS on at the server, or set storage.postgres.tls to false'
  if (code === NOT_IN_HBA_CONF && /no encryption|SSL off/.test(message))
    return 'If the server requires TLS, set storage.postgres.tls'
  if (code === TOO_MANY_CONNECTIONS)
    return 'Each open store needs a connection, and a second one for a snapshot: raise the limit of the server or the role, or connect through a pooler'
  return undefined
}
