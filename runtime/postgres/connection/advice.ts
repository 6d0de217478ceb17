/** What to do about a connection that has failed. The messages of Node.js and the server name the cause, but no option of Concord. */

/** Codes of OpenSSL for a certificate that no trusted authority has signed. */
const UNTRUSTED = /SELF_SIGNED|^UNABLE_TO_(?:GET_ISSUER_CERT|VERIFY_LEAF_SIGNATURE)/
const TOO_MANY_CONNECTIONS = '53300'
const NOT_IN_HBA_CONF = '28000'

/** Text to append to the message of the error; empty if there is no advice. */
export function adviceFor(error: unknown): string {
  const advice = nextStep(error as { code?: string; message?: string })
  return advice === undefined ? '' : `. ${advice}`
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
