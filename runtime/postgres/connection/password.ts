/** Where the password of a connection comes from. */
import { messageOf } from '../../../core/errors.ts'
import { CredentialFile } from './credential-file.ts'
import type { DatabaseOptions } from './options.ts'

export interface PasswordSource {
  /** For messages, such as `storage.postgres.passwordFile`. */
  readonly name: string
  /** It is asked for each connection, and may give another password each time. */
  readonly canChange: boolean
  /** @throws an `Error` that names the source. */
  read(): Promise<string>
}

/** What selects a line of a password file of libpq, in the order of its fields. */
export type Login = readonly [host: string, port: string, database: string, user: string]

/** Undefined without the options `password` and `passwordFile`. */
export function configuredPassword({ password, passwordFile }: DatabaseOptions): PasswordSource | undefined {
  if (typeof password === 'function') return changing('the function storage.postgres.password', password)
  if (password !== undefined)
    return { name: 'storage.postgres.password', canChange: false, read: async () => password }
  if (passwordFile === undefined) return undefined
  const file = new CredentialFile(passwordFile)
  return changing('storage.postgres.passwordFile', async () => (await file.read()).replace(/[\r\n]+$/, ''))
}

/** The parameter `passfile`: lines of `host:port:database:user:password`, with `*` for any value and `\` as the escape. */
export function passfilePassword(path: string, login: Login): PasswordSource {
  const file = new CredentialFile(path)
  const unescape = (field: string): string => field.replace(/\\(.)/g, '$1')
  return changing('the passfile of storage.postgres.url', async () => {
    for (const line of (await file.read()).split(/\r?\n/)) {
      const fields = [...`${line}:`.matchAll(/((?:\\.|[^:\\])*):/g)].map((match) => match[1]!)
      if (
        fields.length > 4 &&
        login.every((value, at) => fields[at] === '*' || unescape(fields[at]!) === value)
      )
        return unescape(fields[4]!)
    }
    throw new Error(`${path} has no line for ${login.join(':')}`)
  })
}

function changing(name: string, ask: () => unknown): PasswordSource {
  const read = async (): Promise<string> => {
    let password: unknown
    try {
      password = await ask()
    } catch (error) {
      // A new error: the fields of the application's could be taken for those of the server.
      throw new Error(`${name} has given no password: ${messageOf(error)}`, { cause: error })
    }
    if (typeof password === 'string' && password !== '') return password
    const description = password === '' ? 'an empty string' : password === null ? 'null' : typeof password
    throw new Error(`${name} has given no password: expected a string, found ${description}`)
  }
  return { name, canChange: true, read }
}
