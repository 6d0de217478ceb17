/** The optional packages that a plugin declares, and the ranges of their versions. */
import { checkFields, invalid, isNonArrayObject } from './definition-checks.ts'

/** A package that a plugin imports and that the application installs: an optional peer dependency. */
export interface NeededPackage {
  /** As on npm, without a version: `fastify`, `@aws-sdk/client-s3`. */
  readonly name: string
  /** The versions that work: `^5.5.0` or `>=10`, with one to three numbers. Default: all. */
  readonly version?: string | undefined
  /**
   * Names the feature that needs the package as it appears in the config, such as `plugins.http.rateLimit`.
   * Default: `plugin "<name>"`.
   */
  readonly for?: string | undefined
  /**
   * True if the plugin can start without the package, and then lacks only the feature in `for`. Default
   * false.
   */
  readonly optional?: boolean | undefined
}

const NAME = /^(?:@\w[\w.-]*\/)?\w[\w.-]*$/
const RANGE = /^(?:\^|>=)\d+(?:\.\d+){0,2}$/

/** Checks what `packages` of a plugin has returned. @throws `PLUGIN_INVALID` naming the field. */
export function checkPackages(plugin: string, packages: unknown): readonly NeededPackage[] {
  if (!Array.isArray(packages)) throw invalid(plugin, 'packages()', packages, 'an array of { name }')
  for (const [at, each] of packages.entries()) {
    const field = `packages()[${at}]`
    if (!isNonArrayObject(each)) throw invalid(plugin, field, each, '{ name }')
    checkFields(plugin, `${field}.`, each, ['name', 'version', 'for', 'optional'])
    const { name, version, for: user = '', optional = false } = each
    if (typeof name !== 'string' || !NAME.test(name))
      throw invalid(plugin, `${field}.name`, name, 'the name of a package, without a version')
    if (version !== undefined && !(typeof version === 'string' && RANGE.test(version)))
      throw invalid(plugin, `${field}.version`, version, 'a range such as "^5.5.0" or ">=10"')
    if (typeof user !== 'string') throw invalid(plugin, `${field}.for`, user, 'a string')
    if (typeof optional !== 'boolean') throw invalid(plugin, `${field}.optional`, optional, 'a boolean')
  }
  return packages as NeededPackage[]
}

/** Whether a version is in the range. A prerelease counts as its release. */
export function isInRange(version: string, range: string): boolean {
  const [found, lowest] = [numbersIn(version), numbersIn(range)]
  const at = lowest.findIndex((number, place) => number !== (found[place] ?? 0))
  if (at < 0) return true
  const fixed = range.startsWith('^') ? fixedNumbers(range).length : 0
  return at >= fixed && (found[at] ?? 0) > lowest[at]!
}

/** The numbers that all versions of a `^` range share: up to the first one that is not 0. */
export function fixedNumbers(range: string): number[] {
  const numbers = numbersIn(range)
  const first = numbers.findIndex((number) => number > 0)
  return first < 0 ? numbers : numbers.slice(0, first + 1)
}

const numbersIn = (text: string): number[] =>
  (/\d+(?:\.\d+){0,2}/.exec(text)?.[0] ?? '0').split('.').map(Number)
