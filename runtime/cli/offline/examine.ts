/**
 * Finds out what the data directory of a stopped node contains, and what is wrong with it, for commands such as
 * `concord fsck` and `concord recover`. Changes nothing on disk.
 *
 * The directory holds an identity (which node and cluster it belongs to), snapshots, and a log of writes. `examine`
 * first reads these files. It then builds the store's state in memory as a starting node would: it loads the newest
 * snapshot, and applies the log entries after it. Problems from both steps are collected in a list.
 *
 * Some log entries belong to plugins. The code with which a plugin applies its entries is called its slice. The slices
 * come from the config, which is loaded only if the state cannot be built without them.
 */
import { stat } from 'node:fs/promises'
import { slicesOf } from '../../../engine/plugin-host/host.ts'
import type { Slice } from '../../../core/machine/index.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { bootId } from '../../system/boot.ts'
import { type DirectoryContents, type ValidSnapshot, readDirectory } from '../../storage/file/check.ts'
import { quarantined } from '../../storage/file/directory.ts'
import { type Identity, mayHaveLost } from '../../storage/file/identity.ts'
import { identityPath } from '../../storage/file/layout.ts'
import type { ReadLog } from '../../storage/file/log/recovery.ts'
import type { Cli } from '../cli.ts'
import { loadConfig } from '../load-config.ts'
import { storageError } from './directory-command.ts'
import { CliError } from '../failure.ts'
import { type Loaded, loadState } from './stored-state.ts'

/** Returns the slices of the config's plugins. If the config cannot be loaded, prints why and returns no slices. */
export async function slicesAt(cli: Cli, dir: string): Promise<readonly Slice[]> {
  try {
    const { definitions } = await loadConfig(cli, { nameFromDir: dir })
    return slicesOf(Object.values(definitions))
  } catch (error) {
    cli.hint(
      `The commands of plugins are not available: ${error instanceof Error ? error.message : String(error)}`,
    )
    return []
  }
}

/** The contents of a data directory, and its problems. */
export interface Examined extends DirectoryContents {
  /** The result of building the state. Undefined if building was not requested or threw, or the log is unreadable. */
  readonly loaded: Loaded | undefined
}

/**
 * Reads the directory and builds its state. Damage is returned in `problems`.
 *
 * @param slices loads the slices of plugins. Pass undefined to check only the files, without building the state.
 * @throws `USAGE` - `dir` is not the data directory of a node.
 */
export async function examine(
  dir: string,
  slices: (() => Promise<readonly Slice[]>) | undefined,
): Promise<Examined> {
  if ((await stat(identityPath(dir)).catch(() => undefined)) === undefined) {
    throw new CliError(
      'USAGE',
      `${dir} is not the data directory of a node: it has no identity.json`,
      undefined,
    )
  }
  const examined = await readAndLoad(dir, slices)
  // `UNSUPPORTED` means that a newer version of Concord wrote the data. Whatever else looks like damage may then be
  // intact data in a format that we do not know, so report nothing else.
  const unsupported = examined.problems.filter(({ code }) => code === 'UNSUPPORTED')
  return unsupported.length === 0 ? examined : { ...examined, problems: unsupported, readable: [] }
}

async function readAndLoad(
  dir: string,
  slices: (() => Promise<readonly Slice[]>) | undefined,
): Promise<Examined> {
  const contents = await readDirectory(dir)
  const { content, snapshots, log } = contents
  // A node marks its directory as quarantined when its state has turned out to differ from that of its cluster.
  const quarantine = content?.identity.quarantine
  const problems = quarantine === undefined ? [] : [quarantined(dir, quarantine)]
  problems.push(...contents.problems)
  if (log === undefined || slices === undefined) return { ...contents, problems, loaded: undefined }
  try {
    const loaded = await loadWith(snapshots.at(-1), log, slices, content?.identity)
    return { ...contents, problems: [...problems, ...loaded.problems], loaded }
  } catch (error) {
    return { ...contents, problems: [...problems, await storageError(error, dir)], loaded: undefined }
  }
}

/**
 * Whether writes that the node had acknowledged may be missing at the end of its log. That can happen if the node did
 * not sync every write to disk, and the machine then went down. A starting node makes the same check.
 */
export const isInDoubt = ({ content, log }: DirectoryContents): boolean =>
  content !== undefined && mayHaveLost(content, bootId(systemPorts.clock), log?.isMarked === true)

/**
 * Builds the state without slices first. If the result says that it `needs` a plugin, loads the slices and builds the
 * state again. This order is chosen because loading the config takes longer than everything else.
 */
async function loadWith(
  newest: ValidSnapshot | undefined,
  log: ReadLog,
  slices: () => Promise<readonly Slice[]>,
  identity: Identity | undefined,
): Promise<Loaded> {
  const snapshot = newest && { path: newest.path, ...newest.meta }
  const loaded = await loadState(snapshot, log, [], identity)
  if (loaded.needs === null) return loaded
  const pluginSlices = await slices()
  return pluginSlices.length === 0 ? loaded : loadState(snapshot, log, pluginSlices, identity)
}
