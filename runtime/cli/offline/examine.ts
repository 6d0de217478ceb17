/** Reads the data directory of a stopped node, and builds the state that it contains. Changes nothing. */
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
import { loadNodeConfig } from '../connection.ts'
import { storageError } from './directory-command.ts'
import { CliError } from '../failure.ts'
import { type Loaded, loadState } from './stored-state.ts'

/** The slices of the config's plugins; none when no config can be loaded. */
export async function slicesAt(cli: Cli, dir: string): Promise<readonly Slice[]> {
  try {
    const { definitions } = await loadNodeConfig(cli, cli.mode, dir)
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
  readonly loaded: Loaded | undefined
}

/**
 * @param slices loads the slices of plugins; undefined: the state is not built.
 * @throws `USAGE` - it is not the data directory of a node.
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
  // In the data of a newer version, anything else that this one takes for damage may be intact.
  const unsupported = examined.problems.filter(({ code }) => code === 'UNSUPPORTED')
  return unsupported.length === 0 ? examined : { ...examined, problems: unsupported, readable: [] }
}

async function readAndLoad(
  dir: string,
  slices: (() => Promise<readonly Slice[]>) | undefined,
): Promise<Examined> {
  const contents = await readDirectory(dir)
  const { content, snapshots, log } = contents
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

/** Whether a node that starts on the directory would treat the end of its log as in doubt. */
export const isInDoubt = ({ content, log }: DirectoryContents): boolean =>
  content !== undefined && mayHaveLost(content, bootId(systemPorts.clock), log?.isMarked === true)

/** A config is loaded only when the state needs a plugin: loading it takes longer than everything else. */
async function loadWith(
  newest: ValidSnapshot | undefined,
  log: ReadLog,
  slices: () => Promise<readonly Slice[]>,
  identity: Identity | undefined,
): Promise<Loaded> {
  const snapshot = newest && { path: newest.path, ...newest.meta }
  const loaded = await loadState(snapshot, log, [], identity)
  if (loaded.needs === null) return loaded
  const known = await slices()
  return known.length === 0 ? loaded : loadState(snapshot, log, known, identity)
}
