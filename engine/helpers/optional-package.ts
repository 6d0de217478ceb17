import { ConcordError } from '../../core/errors.ts'

/** Node.js and bundlers use different codes for it. */
const NOT_FOUND = new Set<unknown>(['ERR_MODULE_NOT_FOUND', 'MODULE_NOT_FOUND'])

/**
 * Turns the failed import of an optional package into an error that says how to install it.
 *
 * What to throw when the import of an optional package fails: `PLUGIN_FAILED` with the command that installs it, when one of
 * `packages` is not installed; otherwise `error` unchanged, for example if an installed package lacks a dependency.
 *
 * ```ts
 * try {
 *   return await import('some-package')
 * } catch (error) {
 *   throw missingPackage(error, 'plugin "acme"', 'some-package@5') // plugin "acme" needs some-package: npm install some-package@5
 * }
 * ```
 *
 * @param user What needs the packages, in the words of the config: `plugin "http"`, `plugins.http.rateLimit`.
 * @param packages All that `user` needs, as `npm install` takes them: a name, or `name@version`.
 */
export function missingPackage(error: unknown, user: string, ...packages: readonly string[]): unknown {
  const name = packages.map(withoutVersion).find((packageName) => isMissing(error, packageName))
  if (name === undefined) return error
  const text = `${user} needs ${name}: npm install ${packages.join(' ')}`
  return new ConcordError('PLUGIN_FAILED', text, { cause: error })
}

/** Whether an import has failed because the package of this name is not installed. */
export function isMissing(error: unknown, name: string): boolean {
  const { code, message } = error as NodeJS.ErrnoException
  return NOT_FOUND.has(code) && message.includes(`'${name}'`)
}

/** The name of a scoped package begins with an `@` that does not start the version. */
const withoutVersion = (wanted: string): string => wanted.replace(/(?<=.)@.*/, '')
