/**
 * Loads the config of a command, and keeps an env file from leading the command to the wrong store.
 *
 * A config file can be a script, and the script may load an env file such as `.env`. So there are two environments:
 * `shell()` has the variables with which the command started, and `process.env` also has those of the env file. Nothing
 * in this file writes to either. Each load states the variables that it overrides.
 *
 *                       as the config is   with the node's name from its data directory
 *   only reads          `loadConfig`       `loadNodeConfig`
 *   will use the store  `configOfStore`    `configOfNode`
 *
 * A "mode" is a name such as `production` that selects a section of the config.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { resolve } from 'node:path'
import { inShell } from '../../core/base/hints.ts'
import { ConcordError } from '../../core/errors.ts'
import type { LocalCommandCall } from '../../engine/plugin.ts'
import { builtins } from '../../plugins/index.ts'
import type { Environment, ResolvedConfig } from '../config/index.ts'
import { filesIn, postgresIn } from '../config/storage.ts'
import { decodeIdentity } from '../storage/file/identity.ts'
import { identityPath } from '../storage/file/layout.ts'
import type { Cli } from './cli.ts'
import { shell } from './dotenv.ts'
import { CliError } from './failure.ts'
import { withNodeName } from './node-name.ts'

/** The variables that say where the store is. If the config changes both, a message names the first. */
const PLACE_VARIABLES = ['CONCORD_STORAGE', 'CONCORD_DATA_DIR']

/**
 * Loads the config that the flags select, and applies the `CONCORD_*` environment variables to it. Variables from an
 * env file that the config loads count too, as they do when an application calls `open()`. But an env file cannot
 * choose the mode or the config file, and cannot override `--data`.
 *
 * @param variables these override the variables of the environment.
 */
export async function loadConfig(
  cli: Cli,
  mode = cli.mode,
  variables: Environment = {},
): Promise<ResolvedConfig> {
  const { NODE_ENV, CONCORD_CONFIG, CONCORD_STORAGE } = shell()
  const config = await import('../config/index.ts')
  // Pin these variables to their values in the shell, so that an env file cannot change them. `CONCORD_ENV` is hidden,
  // because `mode` has already taken it into account.
  const pinned: Record<string, string | undefined> = { NODE_ENV, CONCORD_CONFIG, CONCORD_ENV: undefined }
  if (cli.isDataTyped) pinned['CONCORD_STORAGE'] = CONCORD_STORAGE
  if (cli.data !== undefined) pinned['CONCORD_DATA_DIR'] = resolve(cli.data)
  return config.loadConfig({ file: cli.config, mode, overrides: { ...pinned, ...variables }, builtins })
}

/**
 * Loads the config for a command that goes on to use the store, and guards against using the wrong store.
 *
 * An env file that the config loads can select another place for the data. Suppose that `./data` holds a store. What
 * happens depends on the place that `.env` selects instead:
 * - Memory, or a directory without a store: the command is refused. A node would start empty, and the data would seem
 *   lost.
 * - A directory with a store: the command prints both places, and continues.
 * - PostgreSQL: the command also prints both places and continues, because it cannot check there without connecting.
 *
 * @throws `USAGE` - the env file leads from a store to memory, or to a directory without a store.
 */
export async function configOfStore(cli: Cli, variables: Environment = {}): Promise<ResolvedConfig> {
  const config = await loadConfig(cli, cli.mode, variables)
  const changedVariable = PLACE_VARIABLES.find((name) => process.env[name] !== shell()[name])
  if (changedVariable === undefined || cli.isDataTyped) return config
  const dir = filesIn(config)?.dir
  if (dir !== undefined) warnIfOpenUsesAnother(cli, dir)

  const formerDir = await directoryWithoutEnvFile(cli, variables)
  if (formerDir === undefined || formerDir === dir || !holdsStore(formerDir)) return config
  const isPostgres = postgresIn(config) !== undefined
  const place = dir ?? (isPostgres ? 'PostgreSQL' : 'memory')
  const selects = `the config loads ${changedVariable}, which selects ${place}`
  if (!isPostgres && !holdsStore(dir))
    throw new CliError(
      'USAGE',
      `${selects}. There is no store yet, but there is one in ${formerDir}`,
      `--data ${inShell(formerDir)}. For good, move that directory or remove the variable from the env file`,
    )
  cli.hint(`${selects}. The other store, in ${formerDir}, is not used`)
  return config
}

/**
 * Warns if the shell and the config set `CONCORD_DATA_DIR` to different directories. An application's `open()` uses the
 * config's value. Commands use the shell's, because `put`, for example, connects without reading the config.
 */
function warnIfOpenUsesAnother(cli: Cli, dirOfCommands: string): void {
  const valueOfConfig = process.env['CONCORD_DATA_DIR']
  if (cli.data === undefined || !valueOfConfig) return
  const dirOfOpen = resolve(valueOfConfig)
  if (dirOfOpen === dirOfCommands) return
  cli.hint(
    `the config replaces CONCORD_DATA_DIR, so open() uses ${dirOfOpen}, but commands use ${dirOfCommands}`,
  )
}

/**
 * Returns the data directory that the config selects with the shell's values of `PLACE_VARIABLES`, if any.
 *
 * COMPAT(data, 9ecd9075): in that build, commands ignored the two variables if they came from an env file, so
 * `concord start` may have stored its data in this directory.
 */
async function directoryWithoutEnvFile(cli: Cli, variables: Environment): Promise<string | undefined> {
  const { CONCORD_DATA_DIR, CONCORD_STORAGE } = shell()
  const overrides = { ...variables, CONCORD_DATA_DIR, CONCORD_STORAGE }
  const config = await loadConfig(cli, cli.mode, overrides).catch(() => undefined)
  return config && filesIn(config)?.dir
}

const holdsStore = (dir: string | undefined): boolean => dir !== undefined && existsSync(identityPath(dir))

/**
 * Refuses `--data` if the config uses PostgreSQL. This is for verbs that run a node. A user who names a directory on
 * the command line does not expect changes in the database.
 */
export function refuseDataWithPostgres(cli: Cli, config: ResolvedConfig): void {
  if (!cli.isDataTyped || postgresIn(config) === undefined) return
  throw new ConcordError(
    'CONFIG_INVALID',
    '--data names a directory, but the config has storage.postgres: leave out the flag, or name another config',
  )
}

// ------------------------------------------------------------------------------------ the name of the node

/**
 * Returns the name and the data directory of the selected node, and the options that its config has for `plugin`. Does
 * not connect. This is for the verbs of plugins that work on files.
 */
export async function localNode(
  cli: Cli,
  plugin: string,
): Promise<Pick<LocalCommandCall, 'config' | 'node'>> {
  try {
    const config = await configOfNode(cli)
    const node = { id: config.node.id, dataDir: filesIn(config)?.dir }
    return { config: config.plugins[plugin] || undefined, node }
  } catch (error) {
    if (!ConcordError.is(error) || error.code !== 'CONFIG_NOT_FOUND') throw error
    const dataDir = resolve(cli.data ?? 'data')
    return { config: undefined, node: { id: (await storedNameIn(dataDir)) ?? '', dataDir } }
  }
}

/**
 * Loads the config for a command that will use the store, with the checks of `configOfStore`. If the config needs a
 * node's name, it gets the name stored in the directory `--data`.
 *
 * @param variables these override the variables of the environment.
 */
export async function configOfNode(
  cli: Cli,
  variables: Readonly<Record<string, string>> = {},
): Promise<ResolvedConfig> {
  const storedName = await storedNameIn(cli.data)
  return withNodeName(storedName, (overrides) => configOfStore(cli, { ...variables, ...overrides }))
}

/** Like `configOfNode`, but without the checks of `configOfStore`, and with the node's name taken from `dir`. */
export async function loadNodeConfig(cli: Cli, mode = cli.mode, dir = cli.data): Promise<ResolvedConfig> {
  return withNodeName(await storedNameIn(dir), (overrides) => loadConfig(cli, mode, overrides))
}

/** Returns the node's name from the identity file of a data directory. Undefined if that file cannot be read. */
async function storedNameIn(dir: string | undefined): Promise<string | undefined> {
  if (dir === undefined) return undefined
  const path = identityPath(resolve(dir))
  try {
    return decodeIdentity(await readFile(path), path).identity.name
  } catch {
    return undefined
  }
}
