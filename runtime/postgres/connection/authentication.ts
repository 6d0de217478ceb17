/** Enforces the parameters `require_auth` and `channel_binding=require`, which `pg` does not know. */
import type pg from 'pg'
import type { Target } from './options.ts'
import type { AuthMethod } from './parameters.ts'

/** Fails the client's `connect`, before a password is sent, if the server chooses a method that the URL forbids. */
export function restrictAuthentication({ connection }: pg.Client, target: Target): void {
  const { authMethods, channelBinding } = target
  if (authMethods === undefined && channelBinding !== 'require') return
  const refuse = (text: string): void => {
    connection.stream.destroy()
    connection.emit('error', new Error(text))
  }
  const check = (method: AuthMethod, isBound = false): void => {
    const demand = method === 'none' ? 'asks for no authentication' : `asks for the method ${method}`
    if (authMethods?.includes(method) === false)
      refuse(`the server ${demand}, and require_auth allows only ${authMethods.join(', ')}`)
    else if (channelBinding === 'require' && !isBound)
      refuse(`the server ${demand} without channel binding, and the URL has channel_binding=require`)
  }
  // A server that skips the end of SCRAM has not proved that it knows the password.
  let isAuthenticated = false
  const complete = (method: AuthMethod): void => {
    check(method)
    isAuthenticated = true
  }
  // These listeners precede those of `pg`, which adds its own in `connect`.
  connection.on('authenticationCleartextPassword', () => complete('password'))
  connection.on('authenticationMD5Password', () => complete('md5'))
  connection.on('authenticationSASL', ({ mechanisms }: { mechanisms: string[] }) =>
    check('scram-sha-256', mechanisms.includes('SCRAM-SHA-256-PLUS')),
  )
  connection.on('authenticationSASLFinal', () => (isAuthenticated = true))
  connection.once('readyForQuery', () => isAuthenticated || check('none'))
}
