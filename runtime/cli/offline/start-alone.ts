/**
 * Runs a stopped node inside the command, for one verb. The verb's changes go through the log as on any running node, so
 * they are atomic, and subject to the same rules and the same audit. The directory's lock keeps other nodes out.
 * On PostgreSQL the node is one more process of the store.
 */
import { mkdtemp, readFile, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { retryWhileBusy } from '../../../engine/helpers/busy-files.ts'
import { inShell } from '../../../core/base/hints.ts'
import type { StartedNode } from '../../../engine/plugin.ts'
import { CONTROL } from '../../../engine/calls/internal.ts'
import { type ResolvedConfig, filesIn, postgresIn } from '../../config/index.ts'
import { pluginSwitch } from '../../config/load/environment.ts'
import { openResolved } from '../../lifecycle/open.ts'
import { type DirectoryContents, readDirectory } from '../../storage/file/check.ts'
import { type Identity, decodeIdentity } from '../../storage/file/identity.ts'
import { identityPath } from '../../storage/file/layout.ts'
import { lockDirectory } from '../../storage/file/lock/lock.ts'
import type { Cli } from '../cli.ts'
import { configOfNode, refuseDataWithPostgres } from '../connection.ts'
import { CliError, COMMAND } from '../failure.ts'
import { endOfLog } from './recover-directory.ts'

/** Plugins that listen on ports, or need one that does: clients must not take this node for a running one. */
const SERVERS = ['console', 'http', 'prometheus']
/** A large log may take long to apply. */
const READY_MS = 600_000

type Started = StartedNode & { close(): Promise<void> }

/**
 * @param plugin is turned on, if the config has it off.
 * @param isDryRun a directory without a node stays as it is: the node then runs in a temporary one.
 * @throws `USAGE` - the node is a member of a cluster, its directory belongs to another user, or the user has named a
 *   directory and the config names PostgreSQL.
 */
export async function startAlone(cli: Cli, plugin: string, isDryRun: boolean): Promise<Started> {
  const config = await configFor(cli, plugin)
  if (config.storage === 'memory')
    throw new CliError('USAGE', "the config has storage: 'memory'", '--data DIR')
  refuseDataWithPostgres(cli, config)
  // `start` ignores this variable on PostgreSQL. But here the user has confirmed a change of the directory that it names.
  if (cli.data !== undefined && postgresIn(config) !== undefined) {
    const why = 'CONCORD_DATA_DIR names a directory, but the config has storage.postgres. Nothing was changed'
    throw new CliError('USAGE', why, 'unset the variable to change the database, or name another config')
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
  const node = hasConfig || identity === undefined ? config.node : { ...config.node, id: identity.name }
  return run({ ...config, node, storage: { ...storage, dir: scratch ?? storage.dir } }, plugin, removeScratch)
}

/** @param cleanUp runs when the node has closed, or has failed to open. */
async function run(config: ResolvedConfig, plugin: string, cleanUp: () => Promise<void>): Promise<Started> {
  const node = await openResolved({ ...config, log: { ...config.log, level: 'error' } }).catch(
    async (error: unknown) => {
      await cleanUp()
      throw error
    },
  )
  // A node does not keep its process alive.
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

async function configFor(cli: Cli, plugin: string): Promise<ResolvedConfig> {
  const { definitions } = await configOfNode(cli)
  const others = Object.values(definitions).filter(({ name }) => !SERVERS.includes(name))
  const needed = new Set([plugin, ...others.flatMap(({ requires = [] }) => requires)])
  const off = SERVERS.filter((name) => !needed.has(name))
  const switches = Object.fromEntries(off.map((name) => [pluginSwitch(name).variable!, 'false']))
  if (definitions[plugin] === undefined) switches[pluginSwitch(plugin).variable!] = 'true'
  const config = await configOfNode(cli, switches)
  const { backup } = config.plugins
  if (!backup) return config
  // A backup after a change would save the state from before the restore, and could delete the backup that is to be restored.
  return { ...config, plugins: { ...config.plugins, backup: { ...backup, afterChangeMs: undefined } } }
}

async function identityIn(dir: string): Promise<Identity | undefined> {
  const path = identityPath(dir)
  const bytes = await readFile(path).catch(() => undefined)
  return bytes && decodeIdentity(bytes, path).identity
}

/** The config may not be the one that the node usually has, so the log decides. */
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

const ofCluster = (cli: Cli, why: string): CliError =>
  new CliError(
    'USAGE',
    `no node runs here, and ${why}: a change of one stopped member would contradict the others. Nothing was changed`,
    `start the members (${COMMAND} start${cli.targetFlags}), on empty directories if the cluster is lost, and run the same command again`,
  )

/** Files that root creates in the directory would keep its node from starting. */
async function checkOwner(dir: string): Promise<void> {
  const own = process.geteuid?.()
  const owner = (await stat(identityPath(dir)).catch(() => stat(dir).catch(() => undefined)))?.uid
  if (own !== 0 || owner === undefined || owner === own) return
  throw new CliError('USAGE', `${dir} belongs to uid ${owner}`, `run the same command as that user`)
}
