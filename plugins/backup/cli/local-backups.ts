/**
 * Backups that the command line reads by itself: a file, the directory of `--path`, or the storage place of a stopped
 * node. Such paths are those of the user's machine, and are never sent to a node.
 */
import { access, constants, stat } from 'node:fs/promises'
import { basename, dirname, resolve } from 'node:path'
import { ConcordError, type StandaloneCommandCall } from '../../../engine/plugin.ts'
import { Catalogue, mustFind } from '../catalogue.ts'
import { Keyring, withKey } from '../format/keyring.ts'
import type { BackupConfig } from '../options.ts'
import type { BackupService } from '../service.ts'
import { directoryPlace } from '../targets/directory-place.ts'
import { type BackupPlace, type KeptFile, directoryOf, placeOf } from '../targets/place.ts'

export type Call = StandaloneCommandCall<BackupService>

export interface LocalBackup {
  readonly place: BackupPlace
  readonly file: KeptFile
}

export const invalid = (field: string, why: string): ConcordError =>
  new ConcordError('INVALID_ARGUMENT', `${field}: ${why}`, { details: { field } })

/** The absolute path of `--path`. It need not exist. */
export async function pathOf({ options }: Call): Promise<string | undefined> {
  const path = options['path'] as string | undefined
  if (path === undefined) return undefined
  if (path === '') throw invalid('path', 'found an empty text, expected a directory')
  const found = await stat(path).catch(() => undefined)
  if (found?.isDirectory() === false) throw invalid('path', `found the file ${path}, expected a directory`)
  return resolve(path)
}

/** The place that the command line reads; undefined if a running node has to be asked. */
export async function localPlace(call: Call): Promise<BackupPlace | undefined> {
  const path = await pathOf(call)
  if (path !== undefined) return directoryPlace(path)
  if (!(await call.isStopped())) return undefined
  const { config = {}, node } = await call.local()
  const dir = directoryOf(node, config as BackupConfig)
  // More likely a wrong directory than a node without backups: `connect` throws the error that says so.
  if (dir !== undefined && !(await exists(dir))) {
    call.hint(`No backups here: ${dir} does not exist. For those in another directory, use --path DIR`)
    await call.connect()
  }
  const place = await placeOf({ ...call, node }, config as BackupConfig)
  call.hint(`No node is running: reading the backups in ${place.name}`)
  return place
}

/** The backup that the argument names; undefined if it is a name for the running node. */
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

/** The node's backups are not available to this user. */
const WITHOUT_NODE: readonly string[] = ['CANNOT_CONNECT', 'PLUGIN_NOT_ENABLED', 'UNAUTHORIZED', 'FORBIDDEN']
/** How long the list may take. A place that never answers would otherwise delay a restore by up to 15 minutes. */
const LIST_MS = 10_000

async function isOnNode(call: Call, name: string): Promise<boolean> {
  try {
    const { store } = await call.connect()
    return (await store.backup.list({ timeoutMs: LIST_MS })).some((one) => one.name === name)
  } catch (error) {
    if (!ConcordError.is(error)) throw error
    if (error.code === 'STORAGE_FAILED' || error.code === 'TIMEOUT')
      call.hint(`Using the local file, because the node cannot list its backups: ${error.message}`)
    else if (!WITHOUT_NODE.includes(error.code)) throw error
    return false
  }
}

async function fileAt(path: string): Promise<LocalBackup> {
  const found = await access(path, constants.R_OK)
    .then(() => stat(path))
    .catch((error: Error) => {
      throw invalid('file', `${path}: ${error.message}`)
    })
  if (!found.isFile()) throw invalid('file', `${path}: it is not a regular file, expected a backup`)
  const file = { name: basename(path), sizeBytes: found.size, modifiedMs: found.mtimeMs }
  return { place: directoryPlace(dirname(resolve(path))), file }
}

const exists = async (path: string): Promise<boolean> =>
  (await stat(path).catch(() => undefined)) !== undefined

/** The plugin's options from the local config, or else the encryption key from `CONCORD_BACKUP_KEY` or `CONCORD_BACKUP_KEY_FILE`. */
async function localConfig(call: Call): Promise<Partial<BackupConfig>> {
  const { CONCORD_BACKUP_KEY: key, CONCORD_BACKUP_KEY_FILE: keyFile } = process.env
  const { config } = await call.local().catch((error: Error) => {
    call.hint(`The config is not used: ${error.message}`)
    return { config: undefined }
  })
  return (config as BackupConfig | undefined) ?? { key: key || undefined, keyFile: keyFile || undefined }
}

/** With the key of `--key-file` instead of the configured one, which may not be readable on this machine. */
export async function catalogueOf(call: Call, place: BackupPlace): Promise<Catalogue> {
  const keyFile = call.options['key-file'] as string | undefined
  const given = keyFile === undefined ? await localConfig(call) : { keyFile }
  const log = { warn: (text: unknown) => call.hint(String(text)) }
  const keys = await withKey({ oldKeys: [], ...given } as BackupConfig, log)
  return new Catalogue(place, new Keyring(keys), call.clock)
}
