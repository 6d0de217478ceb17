/** `storage.postgres.password` as a function. It exists only in code: the schema describes the string. */
import { type Tree, valueAt } from './load/layers.ts'

/**
 * Gives the current password of the database. It is called for each new connection on which the server asks for one,
 * during an outage several times a second, so cache what is costly. If it throws, or takes longer than
 * `storage.postgres.timeoutMs`, that connection fails and the next one calls it again.
 */
export type PasswordFunction = () => string | PromiseLike<string>

export function passwordFunctionIn(config: object): PasswordFunction | undefined {
  const password = valueAt(config, ['storage', 'postgres', 'password'])
  return typeof password === 'function' ? (password as PasswordFunction) : undefined
}

/** For code that takes only data. */
export function withoutPasswordFunction<T extends object>(config: T): T {
  return passwordFunctionIn(config) === undefined ? config : withPassword(config, undefined)
}

/** A copy of a config that has `storage.postgres`. */
export function withPassword<T extends object>(config: T, password: PasswordFunction | undefined): T {
  const { storage } = config as { storage: { postgres: Tree } }
  return { ...config, storage: { ...storage, postgres: { ...storage.postgres, password } } }
}
