/**
 * Lets a command change a store while no node is running, for example to restore a backup into a new data directory.
 *
 * The command does not edit the files itself. Instead, this file starts the node inside the command's process, and the
 * caller closes the node when the command is done. So the changes go through the log as on any running node. They are
 * atomic, and are subject to the same rules and the same audit. Meanwhile the node holds the lock of its data
 * directory, which keeps other nodes out.
 *
 * A member of a larger cluster is refused, because a change to one stopped member would contradict the other members.
 * If the store is kept in PostgreSQL, there is no data directory to check. The node is then simply one more of the
 * processes that use the database.
 */
import { mkdtemp, readFile, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { retryWhileBusy } from '../../../engine/helpers/busy-files.ts'
import { inShell } from '../../../core/base/hints.ts'
import type { StartedNode } from '../../../engine/plugin.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { type ResolvedConfig, filesIn, postgresIn } from '../../config/index.ts'
import { pluginSwitch } from '../../config/load/environment.ts'
import { openResolved } from '../../lifecycle/open.ts'
import { type DirectoryContents, readDirectory } from '../../storage/file/check.ts'
import { unlessMissing } from '../../storage/file/disk.ts'
import { type Identity, decodeIdentity } from '../../storage/file/identity.ts'
import { identityPath } from '../../storage/file/layout.ts'
import { lockDirectory } from '../../storage/file/lock/lock.ts'
import type { Cli } from '../cli.ts'
import { loadConfig, refuseDataWithPostgres } from '../load-config.ts'
import { CliError, COMMAND } from '../failure.ts'
import { storageError } from './directory-command.ts'
import { endOfLog } from './recover-directory.ts'

/**
 * The plugins that listen on a port, or depend on a plugin that listens. They are turned off where possible, so that
 * clients do not mistake this short-lived node for one that is in service.
 */
const SERVERS = ['console', 'http', 'prometheus']
/** How long the node may take to become ready. It must first apply its log, which can be large. */
const READY_MS = 600_000

type Started = StartedNode & { close(): Promise<void> }

/**
 * Starts the node, and resolves when it is ready. The caller must close it.
 *
 * @param plugin the plugin whose command is running. It is turned on if the config has it off.
 * @param isDryRun if the data directory holds no node yet, leave it as it is and run the node in a temporary directory.
 * @throws `USAGE` - the node is a member of a cluster, its directory is damaged or belongs to another user, the storage
 *   is `'memory'`, or the user has named a directory although the config names PostgreSQL.
 */
export async function startAlone(cli: Cli, plugin: string, isDryRun: boolean): Promise<Started> {
  const config = await configFor(cli, plugin)
  if (config.storage === 'memory')
    throw new CliError('USAGE', "the config has storage: 'memory'", '--data DIR')
  refuseDataWithPostgres(cli, config)
  // The check above refuses only the flag `--data`. Unlike `concord start`, also refuse CONCORD_DATA_DIR. The user has
  // confirmed a change to the directory in that variable, but we would change the database instead.
  if (cli.data !== undefined && postgresIn(config) !== undefined) {
    const message =
      'CONCORD_DATA_DIR names a directory, but the config has storage.postgres. Nothing was changed'
    throw new CliError('USAGE', message, 'unset the variable to change the database, or name another config')
  }
  const storage = filesIn(config)
  if (storage === undefined) return run(config, plugin, async () => undefined)
  const identity = await identityIn(storage.dir)
  if (config.cluster !== undefined) throw ofCluster(cli, 'the config has a cluster section')
  if (identity !== undefined) await checkIsAlone(cli, storage.dir)
  await checkOwner(storage.dir)
  const hasConfig = config.file !== undefined
  if (!hasConfig)
    cli.hint('No config was found: the node runs with default limits and without other plugins.')
  const scratch = isDryRun && identity === undefined ? await mkdtemp(join(tmpdir(), 'concord-')) : undefined
  const removeScratch = async (): Promise<void> => {
    if (scratch !== undefined) await retryWhileBusy(() => rm(scratch, { recursive: true, force: true }))
  }
  // Without a config file, an existing node keeps the name that is stored in its directory.
  const node = hasConfig || identity === undefined ? config.node : { ...config.node, id: identity.name }
  return run({ ...config, node, storage: { ...storage, dir: scratch ?? storage.dir } }, plugin, removeScratch)
}

/**
 * Opens the node, which logs only errors, and waits until it is ready.
 *
 * @param cleanUp runs when the node has closed, or has failed to open.
 */
async function run(config: ResolvedConfig, plugin: string, cleanUp: () => Promise<void>): Promise<Started> {
  // The store may be one of `concord start`. With a lower quota, its backups would not fit, and plugins would drop data.
  const node = await openResolved({
    ...config,
    ownsProcess: true,
    log: { ...config.log, level: 'error' },
  }).catch(async (error: unknown) => {
    await cleanUp()
    throw error
  })
  // A node does not keep its process alive, so this timer does until the node is closed.
  const alive = setInterval(() => undefined, READY_MS)
  const close = async (): Promise<void> => {
    await node.close().finally(() => clearInterval(alive))
    await cleanUp()
  }
  try {
    await node.ready({ timeoutMs: READY_MS })
    return { service: node.plugin(plugin as never), store: node[CONTROL].forPlugins, close }
  } catch (error) {
    await close()
    throw error
  }
}

/**
 * Loads the node's config with `plugin` turned on, and with the `SERVERS` turned off unless another plugin requires
 * them. The config is loaded twice: first to see which plugins are on, and then with variables such as
 * `CONCORD_PLUGINS_HTTP=false` that turn plugins on or off.
 */
async function configFor(cli: Cli, plugin: string): Promise<ResolvedConfig> {
  const { definitions } = await loadConfig(cli, { nameFromDir: cli.data, willUseStore: true })
  const others = Object.values(definitions).filter(({ name }) => !SERVERS.includes(name))
  const needed = new Set([plugin, ...others.flatMap(({ requires = [] }) => requires)])
  const off = SERVERS.filter((name) => !needed.has(name))
  const switches = Object.fromEntries(off.map((name) => [pluginSwitch(name).variable!, 'false']))
  if (definitions[plugin] === undefined) switches[pluginSwitch(plugin).variable!] = 'true'
  const config = await loadConfig(cli, { nameFromDir: cli.data, willUseStore: true, variables: switches })
  const { backup } = config.plugins
  if (!backup) return config
  // Turn off the options with which the plugin `backup` makes backups by itself. During a restore, such a backup would
  // save the state from before the restore, which may be an empty store. And because old backups are deleted after a
  // new one, it could cause the deletion of the backup that is to be restored.
  const onRequest = { ...backup, schedule: undefined, afterChangeMs: undefined }
  return { ...config, plugins: { ...config.plugins, backup: onRequest } }
}

/**
 * Reads the file that says which node owns the directory. Returns undefined only if the file is missing, because a dry
 * run then reports what would happen to an empty store.
 */
async function identityIn(dir: string): Promise<Identity | undefined> {
  const path = identityPath(dir)
  const bytes = await readFile(path)
    .catch(unlessMissing)
    .catch(async (error: unknown) => {
      throw await storageError(error, dir)
    })
  return bytes && decodeIdentity(bytes, path).identity
}

/**
 * Throws if the directory is damaged, or if its log shows a cluster of several members. It is not enough that the
 * config has no section `cluster`, because the command may have been given another config than the node usually has.
 */
async function checkIsAlone(cli: Cli, dir: string): Promise<void> {
  const contents = await readLocked(dir)
  if (contents.problems[0] !== undefined) {
    const next = `move ${inShell(dir)} away, and run the same command again for a new data directory`
    throw new CliError('USAGE', `the data directory is damaged: ${contents.problems[0].message}`, next)
  }
  const { members } = endOfLog({ ...contents, loaded: undefined }).membership
  const names = Object.values(members).map(({ name }) => name)
  if (names.length > 1) throw ofCluster(cli, `${dir} belongs to a cluster of ${names.join(', ')}`)
}

async function readLocked(dir: string): Promise<DirectoryContents> {
  const lock = await lockDirectory(dir)
  try {
    return await readDirectory(dir)
  } finally {
    await lock.release()
  }
}

const ofCluster = (cli: Cli, reason: string): CliError =>
  new CliError(
    'USAGE',
    `no node runs here, and ${reason}: a change of one stopped member would contradict the others. Nothing was changed`,
    `start the members (${COMMAND} start${cli.targetFlags}), on empty directories if the cluster is lost, and run the same command again`,
  )

/**
 * Throws if the command runs as root and the directory belongs to another user. The files that we create would belong
 * to root, and would later keep that user's node from starting.
 */
async function checkOwner(dir: string): Promise<void> {
  const processUid = process.geteuid?.()
  const owner = (await stat(identityPath(dir)).catch(() => stat(dir).catch(() => undefined)))?.uid
  if (processUid !== 0 || owner === undefined || owner === processUid) return
  throw new CliError('USAGE', `${dir} belongs to uid ${owner}`, `run the same command as that user`)
}
