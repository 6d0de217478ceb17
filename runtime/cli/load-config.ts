/**
 * Loads the config of a command, and keeps an env file from leading the command to the wrong store.
 *
 * A config file can be a script, and the script may load an env file such as `.env`. So `process.env` can change while
 * the config loads, and with it the place of the store. `shell()` returns the variables as they were when the command
 * started. A "mode" is a name such as `production` that selects a section of the config. Three layers build on each other:
 * - `loadConfig` loads the file.
 * - `configOfStore` also checks that an env file has not led the command away from an existing store.
 * - `configOfNode` also supplies the node's name, for a config file that several nodes share.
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
import { shell, variablesIn, withFallback } from './dotenv.ts'
import { CliError, lacksName } from './failure.ts'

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
 * If several nodes share one config file, this variable says which node is meant. A user who gives `--data` need not
 * set it, because the data directory stores the name of its node. But a name from the config or from its env file wins
 * over the stored name, because a node must not start on the data of another.
 */
const NODE_ID = 'CONCORD_NODE_ID'

/** Loads the config. `overrides` replace environment variables, and a value of undefined hides one. */
type Load = (overrides: Environment) => Promise<ResolvedConfig>

/** The outcome of loading the config to see whether it names the node itself. */
type Trial = PromiseSettledResult<ResolvedConfig>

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
    return { config: undefined, node: { id: (await nameIn(dataDir)) ?? '', dataDir } }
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
  return withNodeName(await nameIn(cli.data), (id) => configOfStore(cli, { ...variables, ...id }))
}

/** Like `configOfNode`, but without the checks of `configOfStore`, and with the node's name taken from `dir`. */
export async function loadNodeConfig(cli: Cli, mode = cli.mode, dir = cli.data): Promise<ResolvedConfig> {
  return withNodeName(await nameIn(dir), (id) => loadConfig(cli, mode, id))
}

/**
 * Loads a config, and supplies `storedName` if nothing else names the node. Only running the config shows whether it
 * does, so the config is loaded on trial first, and again if the trial has not given the right result.
 */
export async function withNodeName(storedName: string | undefined, load: Load): Promise<ResolvedConfig> {
  if (storedName === undefined || process.env[NODE_ID]) return load({})
  // Set the real variable during the trial, because a config script may read it, for example to choose an address. Hide
  // it from the loader, so that it does not override a `node.id` that the config states itself.
  const loadOnTrial = (): Promise<[Trial]> => Promise.allSettled([load({ [NODE_ID]: undefined })])
  const [trial] = await withFallback(NODE_ID, storedName, loadOnTrial)
  // The trial may have loaded an env file that names the node.
  if (process.env[NODE_ID]) return load({})
  if (await wouldDotenvHaveSet(storedName, trial)) {
    process.env[NODE_ID] = storedName
    return load({})
  }
  if (needsStoredName(storedName, trial)) return load({ [NODE_ID]: storedName })
  if (trial.status === 'rejected') throw trial.reason
  return trial.value
}

/**
 * Whether `.env` would have set the variable to `storedName`, if the trial had not set it first. A package such as
 * dotenv skips a variable that is set. To override the config's own `node.id`, there must be a sign that `.env` was loaded.
 */
async function wouldDotenvHaveSet(storedName: string, trial: Trial): Promise<boolean> {
  const dotenv = await variablesIn('.env')
  if (dotenv[NODE_ID] !== storedName) return false
  const wasDotenvLoaded = Object.keys(dotenv).some(isSetByConfig)
  return wasDotenvLoaded || leavesNodeUnnamed(trial)
}

function needsStoredName(storedName: string, trial: Trial): boolean {
  if (!leavesNodeUnnamed(trial)) return false
  if (trial.status === 'rejected') return true
  // The node has got the default name. If the config has loaded any env file, a name in that file may have been skipped
  // too. The stored name is then more likely to be right than the default.
  const wasEnvFileLoaded = Object.keys(process.env).some(isSetByConfig)
  return wasEnvFileLoaded && trial.value.node.id !== storedName
}

/** Whether the config states no `node.id`: it has either failed for lack of one, or used the default. */
function leavesNodeUnnamed(trial: Trial): boolean {
  return trial.status === 'rejected' ? lacksName(trial.reason) : !trial.value.sources.has('node.id')
}

const isSetByConfig = (variable: string): boolean => variable in process.env && !(variable in shell())

/** Returns the node's name from the identity file of a data directory. Undefined if that file cannot be read. */
async function nameIn(dir: string | undefined): Promise<string | undefined> {
  if (dir === undefined) return undefined
  const path = identityPath(resolve(dir))
  try {
    return decodeIdentity(await readFile(path), path).identity.name
  } catch {
    return undefined
  }
}
