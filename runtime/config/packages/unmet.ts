/** Compares the packages that the storage and the plugins of a config need with those that are installed. */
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

type Plugins = Pick<ResolvedConfig, 'definitions' | 'plugins' | 'use' | 'baseDir' | 'storage'>

const POSTGRES_DRIVER: NeededPackage = { name: 'pg', version: '^8.11.0' }

/** A package that is missing, or whose version does not fit. */
export interface UnmetPackage extends NeededPackage {
  readonly for: string
  /** The installed version; undefined if the package is missing. */
  readonly found: string | undefined
}

/**
 * Built-in plugins import from Concord's own place. Other plugins import from the application, or from beside Concord
 * where the config lies elsewhere.
 *
 * @param from the file from which the packages of built-in plugins are resolved.
 * @throws `PLUGIN_INVALID` - `packages` of a plugin has thrown, or has returned something else than packages.
 */
export function unmetPackages(config: Plugins, from: string = import.meta.url): UnmetPackage[] {
  const check = (needed: NeededPackage, user: string, application?: string): UnmetPackage[] => {
    const { name, version: range } = needed
    const installed = (application && installedPackage(name, application)) || installedPackage(name, from)
    const found = installed?.version
    const isMet =
      installed !== undefined && (found === undefined || range === undefined || isInRange(found, range))
    return isMet ? [] : [{ ...needed, for: needed.for ?? user, found }]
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

/** One sentence for each user of packages: `plugins.backup.s3 needs a, b`. */
export function reasonsOf(unmet: readonly UnmetPackage[]): string[] {
  const wanted = ({ name, version, found }: UnmetPackage): string =>
    found === undefined ? name : `${name} ${version!}, and ${found} is installed`
  return [...Map.groupBy(unmet, (each) => each.for)].map(
    ([user, packages]) => `${user} needs ${[...new Set(packages.map(wanted))].join(', ')}`,
  )
}

/** The arguments of the install command, each package once. They need no quotes in any shell. */
export function specifiersOf(unmet: readonly UnmetPackage[]): string[] {
  return [...Map.groupBy(unmet, ({ name }) => name)].map(([name, all]) => {
    const range = all.find(({ version }) => version?.startsWith('^'))?.version
    if (range !== undefined) return `${name}@${fixedNumbers(range).join('.')}`
    // Without a tag, a manager keeps the version that package.json has.
    return all.some(({ found }) => found !== undefined) ? `${name}@latest` : name
  })
}

/**
 * Runs the setup of the plugins, and fails with all required packages that are unmet, not with the first one.
 *
 * A wrong version is refused at once. A package that is not on the disk counts only when an import has failed: a loader may
 * provide it, or the plugin may do without it in this process.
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
 * Imports the packages that the built-in plugins need to start, so that a later start need not wait for them. Never rejects:
 * that start reports what is missing.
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

/** In a bundle, the packages on the disk say nothing about those in use. A CommonJS bundle has no `import.meta.url`. */
const isBundled = (): boolean => !/\/packages\/unmet\.[jt]s(?:\?|$)/.test(import.meta.url)
