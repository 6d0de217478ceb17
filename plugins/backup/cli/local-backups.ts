/**
 * Works out which backups a `concord backup` command means, and whether the command line can read them by itself.
 * Backups are needed most when no node is running, so the commands must not depend on one.
 *
 * The command line reads three things by itself: a file that the user names, the directory given with `--path`, and the
 * configured backups of a stopped node. It never sends their paths to a node. If the command means the backups of a
 * running node, `localPlace` and `localBackup` return undefined, and the caller asks that node.
 *
 * A "place" is where backup files are stored: a directory, an S3 bucket or a custom storage.
 */
import { access, constants, stat } from 'node:fs/promises'
import { basename, dirname, resolve } from 'node:path'
import { ConcordError, type StandaloneCommandCall } from '../../../engine/plugin.ts'
import { Catalogue, mustFind } from '../catalogue.ts'
import { Keyring, withKey } from '../format/keyring.ts'
import type { BackupConfig } from '../options.ts'
import type { BackupService } from '../service.ts'
import { directoryPlace } from '../targets/directory-place.ts'
import { type BackupPlace, type KeptFile, directoryAt, directoryOf, placeOf } from '../targets/place.ts'

export type Call = StandaloneCommandCall<BackupService>

export interface LocalBackup {
  readonly place: BackupPlace
  readonly file: KeptFile
}

export const invalid = (field: string, reason: string): ConcordError =>
  new ConcordError('INVALID_ARGUMENT', `${field}: ${reason}`, { details: { field } })

/** Returns the absolute path of `--path`, or undefined without that flag. The directory need not exist. */
export async function pathOf({ options }: Call): Promise<string | undefined> {
  const path = options['path'] as string | undefined
  return path === undefined ? undefined : directoryAt(path)
}

/** Returns the directory of `--path`, or else the place of a stopped node. Returns undefined if the node is running. */
export async function localPlace(call: Call): Promise<BackupPlace | undefined> {
  const path = await pathOf(call)
  if (path !== undefined) return directoryPlace(path)
  if (!(await call.isStopped())) return undefined
  const { config = {}, node } = await call.local()
  const dir = directoryOf(node, config as BackupConfig)
  // No node is running, and its backup directory does not exist. The user has more likely pointed at the wrong data
  // directory than at a node without backups. So call `connect`, which throws the usual error for a missing node.
  if (dir !== undefined && !(await exists(dir))) {
    call.hint(`No backups here: ${dir} does not exist. For those in another directory, use --path DIR`)
    await call.connect()
  }
  const place = await placeOf({ ...call, node }, config as BackupConfig)
  call.hint(`No node is running: reading the backups in ${place.name}`)
  return place
}

/**
 * Finds the backup that the command's argument `name` means. The first rule that fits decides:
 * 1. With `--path`, it is a file in that directory.
 * 2. A name with a directory in it, such as `./a.backup`, is a local file.
 * 3. The name of a file in the current directory means that file, unless the running node has a backup of that name.
 * 4. Otherwise it is one of the node's backups. The result is undefined if the node is running.
 */
export async function localBackup(call: Call): Promise<LocalBackup | undefined> {
  const name = call.arguments['name'] as string
  const path = await pathOf(call)
  if (path !== undefined) return fileAt(resolve(path, name))
  if (basename(name) !== name) return fileAt(name)
  if (name !== '' && (await exists(name))) {
    if (!(await isOnNode(call, name))) return fileAt(name)
    call.hint(`Using the node's backup of this name; write ./${name} for the file here`)
  }
  const place = await localPlace(call)
  return place && { place, file: await mustFind(place, name) }
}

/** The error codes that mean that this user cannot get at the node's backups. A local file is then used silently. */
const WITHOUT_NODE: readonly string[] = ['CANNOT_CONNECT', 'PLUGIN_NOT_ENABLED', 'UNAUTHORIZED', 'FORBIDDEN']
/**
 * How long the node may take to list its backups. Without this limit, a place that never answers would delay the
 * restore of a local file by up to 15 minutes.
 */
const LIST_MS = 10_000

/** Whether the running node has a backup of this name. Also false if the node or its place is not available. */
async function isOnNode(call: Call, name: string): Promise<boolean> {
  try {
    const { store } = await call.connect()
    return (await store.backup.list({ timeoutMs: LIST_MS })).some((backup) => backup.name === name)
  } catch (error) {
    if (!ConcordError.is(error)) throw error
    if (error.code === 'STORAGE_FAILED' || error.code === 'TIMEOUT')
      call.hint(`Using the local file, because the node cannot list its backups: ${error.message}`)
    else if (!WITHOUT_NODE.includes(error.code)) throw error
    return false
  }
}

/** Presents a local file as a backup whose place is the file's directory. Throws unless it is a readable file. */
async function fileAt(path: string): Promise<LocalBackup> {
  const stats = await access(path, constants.R_OK)
    .then(() => stat(path))
    .catch((error: Error) => {
      throw invalid('file', `${path}: ${error.message}`)
    })
  if (!stats.isFile()) throw invalid('file', `${path}: it is not a regular file, expected a backup`)
  const file = { name: basename(path), sizeBytes: stats.size, modifiedMs: stats.mtimeMs }
  return { place: directoryPlace(dirname(resolve(path))), file }
}

const exists = async (path: string): Promise<boolean> =>
  (await stat(path).catch(() => undefined)) !== undefined

/**
 * Returns the plugin's options from the local config. If there are none, returns just the encryption key from the
 * environment: `CONCORD_BACKUP_KEY` or `CONCORD_BACKUP_KEY_FILE`.
 */
async function localConfig(call: Call): Promise<Partial<BackupConfig>> {
  const { CONCORD_BACKUP_KEY: key, CONCORD_BACKUP_KEY_FILE: keyFile } = process.env
  const { config } = await call.local().catch((error: Error) => {
    call.hint(`The config is not used: ${error.message}`)
    return { config: undefined }
  })
  return (config as BackupConfig | undefined) ?? { ...(key && { key }), ...(keyFile && { keyFile }) }
}

/**
 * Creates the `Catalogue` that lists and verifies the backups in `place`. It uses the configured encryption keys. With
 * `--key-file`, it uses that key and skips the config, whose key file may not be readable on this machine.
 */
export async function catalogueOf(call: Call, place: BackupPlace): Promise<Catalogue> {
  const keyFile = call.options['key-file'] as string | undefined
  const config = keyFile === undefined ? await localConfig(call) : { keyFile }
  const log = { warn: (text: unknown) => call.hint(String(text)) }
  const keys = await withKey({ oldKeys: [], ...config } as BackupConfig, log)
  return new Catalogue(place, new Keyring(keys), call.clock)
}
