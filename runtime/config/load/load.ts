/** Loads a config from a file and the environment, or from exactly one object. */
import { dirname, resolve } from 'node:path'
import { ConcordError } from '../../../core/errors.ts'
import type { BuiltinPlugins } from '../../../core/plugin.ts'
import { repairFirstVariable } from '../../system/env-file.ts'
import type { Config } from '../config.ts'
import type { Environment } from './environment.ts'
import { isPlainObject } from './layers.ts'
import { locateConfig } from './locate.ts'
import { describe, invalid } from '../validate/problems.ts'
import { resolveRaw, type ResolvedConfig } from '../resolve.ts'
import { isConnectionString } from '../storage.ts'

export interface LoadOptions {
  /**
   * Where to search for the file; the search goes upwards to the nearest package.json. Default: the working
   * directory.
   */
  readonly cwd?: string | undefined
  /**
   * The config file, instead of a search. Default: the variable CONCORD_CONFIG, else the file that the search finds.
   */
  readonly file?: string | undefined
  /** The mode, which selects a section of `env`. Default: NODE_ENV, else `development`. */
  readonly mode?: string | undefined
  /** Default: `process.env`. */
  readonly env?: Environment | undefined
  readonly builtins?: BuiltinPlugins | undefined
}

/**
 * The config of a directory: its file, the `env` section of the mode, then `CONCORD_*`.
 *
 * Without a file all options have their defaults, with a warning; in mode `production` that is an error.
 *
 * @throws `CONFIG_NOT_FOUND` - `file` does not exist, or no file was found in mode `production`.
 * @throws `CONFIG_NOT_LOADED` - the file cannot be read, or there are two.
 * @throws `CONFIG_INVALID` - with every problem, each with its path, in `details.problems`.
 * @throws `PLUGIN_INVALID` - a plugin's definition or schema is broken.
 */
export async function loadConfig(options: LoadOptions = {}): Promise<ResolvedConfig> {
  const cwd = resolve(options.cwd ?? process.cwd())
  const env = options.env ?? process.env
  const mode = options.mode ?? (env['NODE_ENV'] || 'development')
  const named = options.file ?? (env['CONCORD_CONFIG'] || undefined)
  const file = named === undefined ? await locateConfig(cwd) : resolve(cwd, named)
  const shared = { cwd, env, mode, builtins: options.builtins ?? {} }
  if (file === undefined) {
    if (mode === 'production') throw noneInProduction(cwd)
    return resolveRaw({ ...shared, values: {}, file, baseDir: cwd, noConfig: true })
  }
  // Parsers and loaders are only needed when there is something to read.
  const { readConfig } = await import('./read-file.ts')
  const values = await readConfig(file)
  // A config script may have loaded a .env file.
  repairFirstVariable()
  return resolveRaw({ ...shared, values, file, baseDir: dirname(file), noConfig: false })
}

export interface ResolveOptions {
  /** What relative paths are relative to. Default: the working directory. */
  readonly baseDir?: string | undefined
  /** The mode, which selects a section of `env`. Default: none. */
  readonly mode?: string | undefined
  readonly builtins?: BuiltinPlugins | undefined
}

/**
 * Exactly this object: no file, no variable, and no section of `env` unless `mode` names one.
 *
 * @throws `CONFIG_INVALID` - with every problem, each with its path, in `details.problems`.
 * @throws `PLUGIN_INVALID` - a plugin's definition or schema is broken.
 */
export async function resolveConfig(config: Config, options: ResolveOptions = {}): Promise<ResolvedConfig> {
  if (!isPlainObject(config)) {
    const advice = typeof config === 'string' ? `. Write { storage: ${storageFor(config)} }` : ''
    throw invalid('config', [{ path: '', message: `expected an object, found ${describe(config)}${advice}` }])
  }
  const cwd = process.cwd()
  return resolveRaw({
    values: config,
    file: undefined,
    baseDir: resolve(options.baseDir ?? cwd),
    cwd,
    mode: options.mode,
    env: undefined,
    builtins: options.builtins ?? {},
    noConfig: false,
  })
}

function storageFor(text: string): string {
  if (isConnectionString(text)) return '{ postgres: { url } }'
  return text === 'memory' ? "'memory'" : `{ dir: ${JSON.stringify(text)} }`
}

function noneInProduction(cwd: string): ConcordError {
  return new ConcordError(
    'CONFIG_NOT_FOUND',
    `no concord.config.* in ${cwd}, nor above it up to its package.json. In production a node does not start with defaults only: write a config, name one, or call open({}) if that is intended`,
    { details: { cwd } },
  )
}
