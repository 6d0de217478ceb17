/**
 * Tells the user which npm packages to install for a config.
 *
 * Some features need a package that is not installed with Concord. For example, storage in PostgreSQL needs `pg`. A
 * plugin declares what it needs in its function `packages`, which gets the plugin's options. A need is "unmet" if the
 * package is missing, or if its version is outside the declared range.
 *
 * Failed imports would reveal the missing packages only one at a time. So this file looks for all of them on the disk,
 * and reports them in one error, with one install command.
 */
import { join } from 'node:path'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import {
  checkPackages,
  fixedNumbers,
  isInRange,
  type NeededPackage,
} from '../../../engine/plugin-host/needed-package.ts'
import { importByUrl } from '../load/import-by-url.ts'
import type { ResolvedConfig } from '../resolve.ts'
import { postgresIn } from '../storage.ts'
import { installedPackage, isNotFound } from './installed.ts'
import { addCommand, packageManagerOf } from './package-manager.ts'

/**
 * The parts of the config that matter here:
 * - `definitions` has the plugin object of each plugin that is on.
 * - `plugins` has the options of each plugin.
 * - `use` names the plugins that the application supplies, which are not built in.
 */
type Plugins = Pick<ResolvedConfig, 'definitions' | 'plugins' | 'use' | 'baseDir' | 'storage'>

const POSTGRES_DRIVER: NeededPackage = { name: 'pg', version: '^8.11.0' }

/** A package that is missing, or whose version does not fit. */
export interface UnmetPackage extends NeededPackage {
  /** What needs the package, such as `storage.postgres` or `plugin "http"`. */
  readonly for: string
  /** The installed version; undefined if the package is missing. */
  readonly found: string | undefined
}

/**
 * Returns the unmet needs of the storage and of the plugins that are on. An installed package whose version cannot be
 * read counts as fitting.
 *
 * Where a package is looked for depends on what needs it:
 * - For the storage or a built-in plugin, the search starts where Concord is installed.
 * - For a plugin in `use`, it starts in the config's directory. If that fails, it starts again where Concord is
 *   installed, because the config may lie outside the application.
 *
 * @param from a file in Concord's installation, where the search starts.
 * @throws `PLUGIN_INVALID` - `packages` of a plugin has thrown, or has returned something other than packages.
 */
export function unmetPackages(config: Plugins, from: string = import.meta.url): UnmetPackage[] {
  const check = (needed: NeededPackage, user: string, application?: string): UnmetPackage[] => {
    const { name, version: range } = needed
    const installed = (application && installedPackage(name, application)) || installedPackage(name, from)
    const version = installed?.version
    const isMet =
      installed !== undefined && (version === undefined || range === undefined || isInRange(version, range))
    return isMet ? [] : [{ ...needed, for: needed.for ?? user, found: version }]
  }
  const ofPlugins = Object.entries(config.definitions).flatMap(([plugin, definition]) => {
    const application = config.use.includes(plugin) ? join(config.baseDir, 'package.json') : undefined
    return declaredBy(definition, config.plugins[plugin] as object).flatMap((needed) =>
      check(needed, `plugin "${plugin}"`, application),
    )
  })
  return [
    ...(postgresIn(config) === undefined ? [] : check(POSTGRES_DRIVER, 'storage.postgres')),
    ...ofPlugins,
  ]
}

/** Calls the plugin's function `packages` with the plugin's options, and checks the result. */
function declaredBy({ name, packages }: AnyDefinition, options: object): readonly NeededPackage[] {
  if (packages === undefined) return []
  let declared: unknown
  try {
    declared = packages(options)
  } catch (cause) {
    const details = { plugin: name, field: 'packages' }
    throw new ConcordError('PLUGIN_INVALID', `plugin "${name}": packages() threw: ${messageOf(cause)}`, {
      cause,
      details,
    })
  }
  return checkPackages(name, declared)
}

/** Returns one sentence for each feature that lacks packages: `plugins.backup.s3 needs a, b`. */
export function reasonsOf(unmet: readonly UnmetPackage[]): string[] {
  const wanted = ({ name, version, found }: UnmetPackage): string =>
    found === undefined ? name : `${name} ${version!}, and ${found} is installed`
  return [...Map.groupBy(unmet, (unmetPackage) => unmetPackage.for)].map(
    ([user, packages]) => `${user} needs ${[...new Set(packages.map(wanted))].join(', ')}`,
  )
}

/**
 * Returns the arguments of the install command, one for each package. They need no quotes in any shell. For example,
 * the range `^8.11.0` of `pg` becomes `pg@8`.
 */
export function specifiersOf(unmet: readonly UnmetPackage[]): string[] {
  return [...Map.groupBy(unmet, ({ name }) => name)].map(([name, all]) => {
    const range = all.find(({ version }) => version?.startsWith('^'))?.version
    if (range !== undefined) return `${name}@${fixedNumbers(range).join('.')}`
    // If a wrong version is installed, ask for `@latest`. Given only the name, a package manager would keep the version
    // that package.json has.
    return all.some(({ found }) => found !== undefined) ? `${name}@latest` : name
  })
}

/**
 * Runs `setup`, which sets up the plugins. If a required package is unmet, the error lists all such packages, not just
 * the first one.
 *
 * A package of the wrong version fails before `setup` runs. A package that is missing from the disk fails only if
 * `setup` tries to import it and cannot. That is because a module loader may provide the package, or the plugin may not
 * need it in this process.
 *
 * @throws `PLUGIN_FAILED` - with the specifiers to install in `details.packages`.
 */
export async function withPackages(config: Plugins, setup: () => Promise<void>): Promise<void> {
  const unmet = isBundled() ? [] : unmetPackages(config).filter(({ optional }) => optional !== true)
  const failure = (cause?: unknown): ConcordError => {
    const packages = specifiersOf(unmet)
    const message = `${reasonsOf(unmet).join('; ')}: ${addCommand(packageManagerOf(config.baseDir), packages)}`
    return new ConcordError('PLUGIN_FAILED', message, { cause, details: { packages } })
  }
  if (unmet.some(({ found }) => found !== undefined)) throw failure()
  try {
    await setup()
  } catch (error) {
    const cause = ConcordError.is(error) ? error.cause : undefined
    const isDeclared = isNotFound(cause) && unmet.some(({ name }) => messageOf(cause).includes(name))
    throw isDeclared ? failure(cause) : error
  }
}

/**
 * Imports the packages that the built-in plugins require, so that a later start of the plugins need not wait for them.
 * A failed import is ignored, because that start reports what is missing.
 */
export async function preloadPackages(config: Plugins): Promise<void> {
  if (isBundled()) return
  const builtIn = Object.entries(config.definitions).filter(([plugin]) => !config.use.includes(plugin))
  const needed = builtIn.flatMap(([plugin, definition]) =>
    declaredBy(definition, config.plugins[plugin] as object),
  )
  await Promise.allSettled(
    needed.filter(({ optional }) => optional !== true).map(({ name }) => importByUrl(name)),
  )
}

/**
 * Whether Concord runs from a bundle. A bundle may contain its packages, so looking for them on the disk is of no use.
 *
 * In a bundle, `import.meta.url` does not end in this file's name. It names the bundle, or is undefined in CommonJS.
 */
const isBundled = (): boolean => !/\/packages\/unmet\.[jt]s(?:\?|$)/.test(import.meta.url)
