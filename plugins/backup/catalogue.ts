/** Lists the backups in a storage place, from their first and last lines, and verifies them. */
import { createHash } from 'node:crypto'
import { isDesktopFile } from '../../engine/helpers/desktop-files.ts'
import { type Clock, ConcordError, abridge, quote, sleep } from '../../engine/plugin.ts'
import { usersKeys } from './format/contents.ts'
import { type Header, LINE_BYTES_MAX, headerOf, problemOf, trailerOf } from './format/header.ts'
import type { Keyring } from './format/keyring.ts'
import { uploadsIn } from './history/uploads.ts'
import type { BackupInfo, BackupReport } from './methods.ts'
import type { BackupPlace, KeptFile } from './targets/place.ts'
import { openedHeader, readBackup } from './format/read-file.ts'
import { Verdicts } from './verdicts.ts'

export const SUFFIX = '.backup'

/** A Mac keeps the attributes of `a.backup` in `._a.backup`. */
export const isBackupName = (name: string): boolean => name.endsWith(SUFFIX) && !isDesktopFile(name)
const TRAILER_BYTES = 256
/** Number of files that are read in parallel. */
const TOGETHER = 8

export const NAME_PREFIX = 'concord_backup_'
const RECENT_TAG = /(?<=Z)\.recent-[0-9a-f]{8}/

/** `concord_backup_20260131T030000.000Z.backup`, so that the alphabetical order is the order of time. */
export const nameOf = (createdMs: number): string =>
  `${NAME_PREFIX}${new Date(createdMs).toISOString().replaceAll(/[-:]/g, '')}${SUFFIX}`

/**
 * `concord_backup_20260131T030000.000Z.recent-1f0c44d2.backup`. A recent backup is written without the lock, and soon deleted by
 * its name. So that name must differ from those of other backups and other clusters in the same millisecond.
 */
export function recentNameOf(createdMs: number, cluster: string): string {
  const tag = createHash('sha256').update(cluster).digest('hex').slice(0, 8)
  return nameOf(createdMs).replace(SUFFIX, `.recent-${tag}${SUFFIX}`)
}

export const isRecentName = (name: string): boolean => RECENT_TAG.test(name)

/** Reverses `nameOf` and `recentNameOf`; NaN for another name. */
export function timeIn(fileName: string): number {
  const name = fileName.replace(RECENT_TAG, '')
  const stamp = name.slice(NAME_PREFIX.length, -SUFFIX.length)
  const createdMs = Date.parse(stamp.replace(/^(\d{4})(\d\d)(\d\dT\d\d)(\d\d)/, '$1-$2-$3:$4:'))
  return !Number.isNaN(createdMs) && nameOf(createdMs) === name ? createdMs : NaN
}

export interface Listed {
  readonly file: KeptFile
  readonly info: BackupInfo
  readonly isUploaded?: boolean
  /** Fields of the file's header; absent if the header cannot be read. */
  readonly header?: Pick<Header, 'isLast' | 'isRecent' | 'clusterTime'>
}

/** Changes when the file is replaced. */
export const idOf = ({ modifiedMs, sizeBytes, name }: KeptFile): string =>
  `${modifiedMs}/${sizeBytes}/${name}`

/** The backups in a place. Each file is read once, since a backup never changes: a bucket may have hundreds. */
export class Catalogue {
  readonly #place: BackupPlace
  readonly #keyring: Keyring
  readonly #clock: Clock
  /** Backups whose first and last lines show no problem, by `idOf` their file. */
  #known: ReadonlyMap<string, Listed> = new Map()
  readonly verdicts: Verdicts

  constructor(place: BackupPlace, keyring: Keyring, clock: Clock) {
    this.#place = place
    this.#keyring = keyring
    this.#clock = clock
    this.verdicts = new Verdicts(place.name, clock)
  }

  /** The newest backup first. */
  async list(): Promise<Listed[]> {
    const listing = await this.#place.list()
    const wasUploaded = uploadsIn(listing)
    const files = listing.filter(({ name }) => isBackupName(name))
    const found: Listed[] = []
    for (let at = 0; at < files.length; at += TOGETHER) {
      found.push(...(await Promise.all(files.slice(at, at + TOGETHER).map((file) => this.#find(file)))))
    }
    const sound = found.filter(({ info }) => info.problem === null)
    this.#known = new Map(sound.map((listed) => [idOf(listed.file), listed]))
    this.verdicts.keepOnly(files)
    return (await this.#withoutDeleted(found))
      .map((listed) => ({ ...this.#withVerdict(listed), isUploaded: wasUploaded(listed.file) }))
      .toSorted((a, b) => Date.parse(b.info.createdAt) - Date.parse(a.info.createdAt))
  }

  /** Reads the whole file. Throws if it cannot be read now, or if its key is missing. */
  async verify(file: KeptFile, signal?: AbortSignal): Promise<BackupReport> {
    const { name } = file
    let keys = 0
    let problem: string | null = null
    try {
      const { header, state } = await readBackup(this.#place.read(name), this.#keyring)
      for await (const _ of usersKeys(header, state)) {
        signal?.throwIfAborted()
        if (++keys % 1024 === 0) await sleep(this.#clock, 0, { keepAlive: true })
      }
    } catch (error) {
      if (!ConcordError.is(error) || error.code !== 'CORRUPTED') throw error
      problem = problemOf(error)
    }
    this.verdicts.record(file, problem)
    return { name, isValid: problem === null, problem, keys }
  }

  /** Whether the whole file was read recently and found intact, as far as this node knows. */
  isVerified(file: KeptFile): boolean {
    return this.verdicts.isVerified(file)
  }

  async #find(file: KeptFile): Promise<Listed> {
    const known = file.unreadable === undefined ? this.#known.get(idOf(file)) : undefined
    return { ...(known ?? (await describe(this.#place, file, this.#keyring))), file }
  }

  /** Leaves out recent backups that were deleted between the listing and their read, so that they are not reported as damaged. */
  async #withoutDeleted(found: readonly Listed[]): Promise<readonly Listed[]> {
    const hasFailed = ({ file, header }: Listed): boolean => header === undefined && isRecentName(file.name)
    if (!found.some(hasFailed)) return found
    const present = new Set((await this.#place.list()).map(({ name }) => name))
    return found.filter(({ file }) => present.has(file.name))
  }

  #withVerdict(listed: Listed): Listed {
    const { file, info } = listed
    const problem = info.problem ?? this.verdicts.problemOf(file)
    return { ...listed, info: { ...info, problem } }
  }
}

/**
 * The file of a backup that can be read.
 *
 * @throws `INVALID_ARGUMENT` - there is no backup of that name. `NOT_READY` - the storage place cannot read it now.
 */
export async function mustFind(place: BackupPlace, name: string): Promise<KeptFile> {
  const files = (await place.list()).filter((file) => isBackupName(file.name))
  const found = files.find((file) => file.name === name)
  if (found?.unreadable !== undefined) throw new ConcordError('NOT_READY', `${name}: ${found.unreadable}`)
  if (found !== undefined) return found
  const [newest] = files.toSorted((a, b) => b.modifiedMs - a.modifiedMs)
  const hint = newest === undefined ? 'there is none' : `the newest is ${newest.name}`
  // Not the name of a backup that was made here: probably a copy.
  const isFile = /[/\\]/.test(name) || (name.endsWith(SUFFIX) && !name.startsWith(NAME_PREFIX))
  const upload = isFile
    ? '. To restore a local file, upload it first: `npx concord-kv backup upload FILE`'
    : ''
  const text = `name: found ${quote(name)}, expected a backup in ${place.name}: ${hint}${upload}`
  throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'name', found: abridge(name) } })
}

async function describe(place: BackupPlace, file: KeptFile, keyring: Keyring): Promise<Omit<Listed, 'file'>> {
  const { name, sizeBytes, modifiedMs, unreadable } = file
  const unknown = { revision: null, keys: null, node: null, cluster: null, version: null, isEncrypted: false }
  const about = { name, sizeBytes, createdAt: new Date(modifiedMs).toISOString() }
  if (unreadable !== undefined) return { info: { ...about, ...unknown, problem: unreadable } }
  try {
    const { header } = await openedHeader(await firstLineOf(place, file), keyring)
    const { revision, keys, node, cluster = null, version, createdMs, encryption } = header
    const end = await bytesOf(place, name, Math.max(0, sizeBytes - TRAILER_BYTES), sizeBytes)
    const last = end.subarray(Math.max(0, end.lastIndexOf('{'))).toString('latin1')
    const isComplete = last.endsWith('\n') && trailerOf(last) !== undefined
    const info: BackupInfo = {
      ...about,
      createdAt: new Date(createdMs).toISOString(),
      revision,
      keys,
      node,
      cluster,
      version,
      isEncrypted: encryption !== undefined,
      problem: isComplete ? null : 'it is cut short',
    }
    const { isLast, isRecent, clusterTime } = header
    return { info, header: { isLast, isRecent, clusterTime } }
  } catch (error) {
    const isEncrypted = ConcordError.is(error) && error.details?.['keyId'] !== undefined
    return { info: { ...about, ...unknown, isEncrypted, problem: problemOf(error as Error) } }
  }
}

/** Needs no key, and so proves nothing about an encrypted file. Throws like `headerOf`, and the errors of the place. */
export const headerIn = async (place: BackupPlace, file: KeptFile): Promise<Header> =>
  headerOf((await firstLineOf(place, file)).toString())

async function firstLineOf(place: BackupPlace, { name, sizeBytes }: KeptFile): Promise<Buffer> {
  const start = await bytesOf(place, name, 0, Math.min(LINE_BYTES_MAX, sizeBytes))
  return start.subarray(0, start.indexOf('\n') + 1)
}

async function bytesOf(place: BackupPlace, name: string, from: number, to: number): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  if (to > from) for await (const chunk of place.read(name, { from, to })) chunks.push(chunk)
  return Buffer.concat(chunks)
}
