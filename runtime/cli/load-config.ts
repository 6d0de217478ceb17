/**
 * Loads the config of a command, and keeps an env file from leading the command to the wrong store.
 *
 * A config file can be a script, and the script may load an env file such as `.env`. Afterwards `process.env` has the
 * variables of that file, while `shell()` still has only those with which the command started. The variables of an env
 * file count, as they do when an application calls `open()`. But they cannot choose the mode or the config file, and
 * cannot override `--data`.
 */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { inShell } from '../../core/base/hints.ts'
import { ConcordError } from '../../core/errors.ts'
import type { LocalCommandCall } from '../../engine/plugin.ts'
import { builtins } from '../../plugins/index.ts'
import type { Environment, ResolvedConfig } from '../config/index.ts'
import { filesIn, postgresIn } from '../config/storage.ts'
import { identityPath } from '../storage/file/layout.ts'
import type { Cli } from './cli.ts'
import { shell } from './dotenv.ts'
import { CliError } from './failure.ts'
import { type Load, storedNameIn, withNodeName } from './node-name.ts'

interface LoadOptions {
  /** Selects a section of the config, such as `production`. Default: the command's mode. */
  readonly mode?: string | undefined
  /** These override the variables of the environment. */
  readonly variables?: Environment
  /** A data directory. If the config needs the node's name, it gets the name that is stored there. */
  readonly nameFromDir?: string | undefined
  /** The command goes on to use the store, so `checkStoreOfEnvFile` must accept that store. */
  readonly willUseStore?: boolean
}

/** Loads the config that the flags select, and applies the `CONCORD_*` environment variables to it. */
export async function loadConfig(cli: Cli, options: LoadOptions = {}): Promise<ResolvedConfig> {
  const { mode = cli.mode, variables, nameFromDir, willUseStore } = options
  return withNodeName(await storedNameIn(nameFromDir), async (nameVariable) => {
    const load: Load = (overrides) => readOnce(cli, mode, { ...variables, ...nameVariable, ...overrides })
    const config = await load({})
    if (willUseStore) await checkStoreOfEnvFile(cli, config, load)
    return config
  })
}

/** One pass of the config loader, without any check. */
async function readOnce(cli: Cli, mode: string | undefined, overrides: Environment): Promise<ResolvedConfig> {
  const { NODE_ENV, CONCORD_CONFIG, CONCORD_STORAGE } = shell()
  const config = await import('../config/index.ts')
  // Pin these variables to their values in the shell, so that an env file cannot change them. `CONCORD_ENV` is hidden,
  // because `mode` has already taken it into account.
  const pinned: Record<string, string | undefined> = { NODE_ENV, CONCORD_CONFIG, CONCORD_ENV: undefined }
  if (cli.isDataTyped) pinned['CONCORD_STORAGE'] = CONCORD_STORAGE
  if (cli.data !== undefined) pinned['CONCORD_DATA_DIR'] = resolve(cli.data)
  return config.loadConfig({ file: cli.config, mode, overrides: { ...pinned, ...overrides }, builtins })
}

// ------------------------------------------------------------------------------------ guards against the wrong store

/** The variables that say where the store is. If the config changes both, a message names the first. */
const PLACE_VARIABLES = ['CONCORD_STORAGE', 'CONCORD_DATA_DIR']

/**
 * An env file that the config loads can select another place for the data. Suppose that `./data` holds a store. What
 * happens depends on the place that `.env` selects instead:
 * - Memory, or a directory without a store: the command is refused. A node would start empty, and the data would seem
 *   lost.
 * - A directory with a store: the command prints both places, and continues.
 * - PostgreSQL: the command also prints both places and continues, because it cannot check there without connecting.
 *
 * @throws `USAGE` - the env file leads from a store to memory, or to a directory without a store.
 */
async function checkStoreOfEnvFile(cli: Cli, config: ResolvedConfig, load: Load): Promise<void> {
  const changedVariable = PLACE_VARIABLES.find((name) => process.env[name] !== shell()[name])
  if (changedVariable === undefined || cli.isDataTyped) return
  const dir = filesIn(config)?.dir
  if (dir !== undefined) warnIfOpenUsesAnother(cli, dir)

  // COMPAT(data, 9ecd9075): in that build, commands ignored `PLACE_VARIABLES` if they came from an env file. So
  // `concord start` may have stored its data in the directory that the shell's values select.
  const { CONCORD_DATA_DIR, CONCORD_STORAGE } = shell()
  const formerConfig = await load({ CONCORD_DATA_DIR, CONCORD_STORAGE }).catch(() => undefined)
  const formerDir = formerConfig && filesIn(formerConfig)?.dir
  if (formerDir === undefined || formerDir === dir || !holdsStore(formerDir)) return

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

// ------------------------------------------------------------------------------------ for the verbs of plugins

/**
 * Returns the name and the data directory of the selected node, and the options that its config has for `plugin`. Does
 * not connect. This is for the verbs of plugins that work on files.
 */
export async function localNode(
  cli: Cli,
  plugin: string,
): Promise<Pick<LocalCommandCall, 'config' | 'node'>> {
  cli.checkDataVariable()
  try {
    const config = await loadConfig(cli, { nameFromDir: cli.data, willUseStore: true })
    const node = { id: config.node.id, dataDir: filesIn(config)?.dir }
    return { config: config.plugins[plugin] || undefined, node }
  } catch (error) {
    if (!ConcordError.is(error) || error.code !== 'CONFIG_NOT_FOUND') throw error
    const dataDir = resolve(cli.data ?? 'data')
    return { config: undefined, node: { id: (await storedNameIn(dataDir)) ?? '', dataDir } }
  }
}
