/**
 * Names backup files, lists them, and checks them for damage. The files are in a "place", which is a directory, an S3
 * bucket or a custom storage.
 *
 * A place may hold hundreds of large backups, so a listing cannot download them all. It reads only the two ends of each
 * file. The first line (the header) describes the backup, and the last line (the trailer) shows that the file was
 * written to its end.
 *
 * Damage in the middle of a file is found by `verify`, which reads the whole file. Its result is remembered as a
 * "verdict", so that later listings show the damage too.
 */
import { createHash } from 'node:crypto'
import { pauseJob } from '../../core/base/pause-job.ts'
import { plausibleTimes } from '../../engine/helpers/ages.ts'
import { isDesktopFile } from '../../engine/helpers/desktop-files.ts'
import { type Clock, ConcordError, abridge, quote } from '../../engine/plugin.ts'
import { usersKeys } from './format/contents.ts'
import { type Header, LINE_BYTES_MAX, headerOf, problemOf, trailerOf } from './format/header.ts'
import type { Keyring } from './format/keyring.ts'
import { uploadsIn } from './history/uploads.ts'
import type { BackupInfo, BackupReport } from './methods.ts'
import type { BackupPlace, KeptFile } from './targets/place.ts'
import { openedHeader, readBackup } from './format/read-file.ts'
import { Verdicts } from './verdicts.ts'

export const SUFFIX = '.backup'

/**
 * Whether this is the name of a backup file. Files that a desktop creates do not count. For example, a Mac keeps the
 * attributes of `a.backup` in `._a.backup`.
 */
export const isBackupName = (name: string): boolean => name.endsWith(SUFFIX) && !isDesktopFile(name)
/** A listing looks for the trailer in this many bytes at the end of a file. */
const TRAILER_BYTES = 256
/** Number of files that are read in parallel. */
const TOGETHER = 8

export const NAME_PREFIX = 'concord_backup_'
const RECENT_TAG = /(?<=Z)\.recent-[0-9a-f]{8}/

/**
 * Returns the file name for a backup of this time, such as `concord_backup_20260131T030000.000Z.backup`. The
 * alphabetical order of these names is their order in time.
 */
export const nameOf = (createdMs: number): string =>
  `${NAME_PREFIX}${new Date(createdMs).toISOString().replaceAll(/[-:]/g, '')}${SUFFIX}`

/**
 * Returns the file name for a "recent" backup, which the option `afterChangeMs` makes soon after a change. An example
 * is `concord_backup_20260131T030000.000Z.recent-1f0c44d2.backup`. The tag is from a hash of the cluster's id.
 *
 * The tag prevents a clash with an ordinary backup, or another cluster's backup, of the same millisecond. Such a clash
 * is possible because a recent backup does not take the lock that lets one backup run at a time. It would do harm
 * because a recent backup is soon deleted by its name.
 */
export function recentNameOf(createdMs: number, cluster: string): string {
  const tag = createHash('sha256').update(cluster).digest('hex').slice(0, 8)
  return nameOf(createdMs).replace(SUFFIX, `.recent-${tag}${SUFFIX}`)
}

export const isRecentName = (name: string): boolean => RECENT_TAG.test(name)

/** Returns the time in a name from `nameOf` or `recentNameOf`, in ms since 1970 UTC. Returns NaN for other names. */
export function timeIn(fileName: string): number {
  const name = fileName.replace(RECENT_TAG, '')
  const stamp = name.slice(NAME_PREFIX.length, -SUFFIX.length)
  // Put back the dashes and colons that `nameOf` has removed.
  const createdMs = Date.parse(stamp.replace(/^(\d{4})(\d\d)(\d\dT\d\d)(\d\d)/, '$1-$2-$3:$4:'))
  return !Number.isNaN(createdMs) && nameOf(createdMs) === name ? createdMs : NaN
}

/** One backup in a listing. `info` is what users see, and `info.problem` says why the backup cannot be used. */
export interface Listed {
  readonly file: KeptFile
  readonly info: BackupInfo
  /** True if a user has uploaded the file through Concord. A small file beside the backup records that. */
  readonly isUploaded?: boolean
  /** Fields of the file's header; absent if the header cannot be read. */
  readonly header?: Pick<Header, 'isLast' | 'isRecent' | 'clusterTime'>
}

export interface Dated extends Listed {
  /** When the backup was made, in ms since 1970 UTC. It differs from `info.createdAt` if that is evidently wrong. */
  readonly plausibleMs: number
}

/**
 * Sorts backups, the newest first. A backup's date may come from a wrong clock. So the backups of one cluster are
 * ordered by the cluster's own clock, which never goes back, and their dates are corrected to fit that order.
 */
function newestFirst(backups: readonly Listed[], nowMs: number): Dated[] {
  const createdMs = ({ info }: Listed): number => Date.parse(info.createdAt)
  const byDate = backups.toSorted((a, b) => createdMs(a) - createdMs(b))
  const byCluster = Map.groupBy(byDate, ({ info }) => info.cluster ?? info.name)
  const dated = [...byCluster.values()].flatMap((group) => {
    group.sort((a, b) => a.header!.clusterTime - b.header!.clusterTime || a.info.revision! - b.info.revision!)
    const timesMs = plausibleTimes(group.map(createdMs), nowMs)
    // No more time lies between two backups than the cluster's clock has counted, even if the date has jumped.
    for (let at = group.length - 2; at >= 0; at--) {
      const elapsedMs = group[at + 1]!.header!.clusterTime - group[at]!.header!.clusterTime
      timesMs[at] = Math.max(timesMs[at]!, timesMs[at + 1]! - elapsedMs)
    }
    return group.map((listed, at) => ({ ...listed, plausibleMs: timesMs[at]! }))
  })
  return dated.sort((a, b) => a.plausibleMs - b.plausibleMs).reverse()
}

/** Identifies a file for caching. The id changes if the file is replaced by one with another time or size. */
export const idOf = ({ modifiedMs, sizeBytes, name }: KeptFile): string =>
  `${modifiedMs}/${sizeBytes}/${name}`

/** The backups in one place. `keyring` has the keys with which encrypted backups are checked. */
export class Catalogue {
  readonly #place: BackupPlace
  readonly #keyring: Keyring
  readonly #clock: Clock
  /**
   * The backups in which the previous listing found no problem, by the `idOf` of their file. A backup never changes, so
   * the next listing does not read these files again.
   */
  #known: ReadonlyMap<string, Listed> = new Map()
  readonly verdicts: Verdicts

  constructor(place: BackupPlace, keyring: Keyring, clock: Clock) {
    this.#place = place
    this.#keyring = keyring
    this.#clock = clock
    this.verdicts = new Verdicts(place.name, clock)
  }

  /** Lists the backups, the newest first. A backup that is damaged or unreadable is listed with its problem. */
  async list(): Promise<Dated[]> {
    const listing = await this.#place.list()
    const wasUploaded = uploadsIn(listing)
    const files = listing.filter(({ name }) => isBackupName(name))
    const backups: Listed[] = []
    for (let at = 0; at < files.length; at += TOGETHER) {
      backups.push(...(await Promise.all(files.slice(at, at + TOGETHER).map((file) => this.#find(file)))))
    }
    const sound = backups.filter(({ info }) => info.problem === null)
    this.#known = new Map(sound.map((listed) => [idOf(listed.file), listed]))
    this.verdicts.keepOnly(files)
    const present = (await this.#withoutDeleted(backups)).map((listed) => ({
      ...this.#withVerdict(listed),
      isUploaded: wasUploaded(listed.file),
    }))
    return newestFirst(present, this.#clock.wallMs())
  }

  /**
   * Reads the whole file, and records the verdict. Damage is returned in the report. Throws if the file cannot be read
   * now, or if its encryption key is missing.
   */
  async verify(file: KeptFile, signal?: AbortSignal): Promise<BackupReport> {
    const { name } = file
    const pause = (): Promise<void> => pauseJob(this.#clock)
    let keys = 0
    let problem: string | null = null
    try {
      const { header, state } = await readBackup(this.#place.read(name), this.#keyring, pause)
      for await (const _ of usersKeys(header, state)) {
        signal?.throwIfAborted()
        // Pause now and then, so that a large backup does not block the event loop.
        if (++keys % 1024 === 0) await pause()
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

  /** Returns a file's description from the previous listing if it can, and otherwise reads the file's two ends. */
  async #find(file: KeptFile): Promise<Listed> {
    const cachedDescription = file.unreadable === undefined ? this.#known.get(idOf(file)) : undefined
    return { ...(cachedDescription ?? (await describe(this.#place, file, this.#keyring))), file }
  }

  /**
   * Leaves out the files that were deleted after the place was listed. Recent backups are deleted often, so one may
   * vanish before its header is read, and would then be reported as damaged. So if the header of a recent backup could
   * not be read, this lists the place again.
   */
  async #withoutDeleted(backups: readonly Listed[]): Promise<readonly Listed[]> {
    const hasFailed = ({ file, header }: Listed): boolean => header === undefined && isRecentName(file.name)
    if (!backups.some(hasFailed)) return backups
    const present = new Set((await this.#place.list()).map(({ name }) => name))
    return backups.filter(({ file }) => present.has(file.name))
  }

  #withVerdict(listed: Listed): Listed {
    const { file, info } = listed
    const problem = info.problem ?? this.verdicts.problemOf(file)
    return { ...listed, info: { ...info, problem } }
  }
}

/**
 * Returns the file of the backup with this name.
 *
 * @throws `INVALID_ARGUMENT` - there is no backup of that name. `NOT_READY` - the file cannot be read now, because the
 *   storage has archived it and must first make it available again.
 */
export async function mustFind(place: BackupPlace, name: string): Promise<KeptFile> {
  const files = (await place.list()).filter((file) => isBackupName(file.name))
  const backupFile = files.find((file) => file.name === name)
  if (backupFile?.unreadable !== undefined)
    throw new ConcordError('NOT_READY', `${name}: ${backupFile.unreadable}`, {
      details: { isNodeFine: true },
    })
  if (backupFile !== undefined) return backupFile
  const hint = files.length === 0 ? 'there is none' : '`npx --no-install concord-kv backup list` shows them'
  // If the name looks like a path or a renamed backup, the user probably means a file on their own machine.
  const isFile = /[/\\]/.test(name) || (name.endsWith(SUFFIX) && !name.startsWith(NAME_PREFIX))
  const upload = isFile
    ? '. To restore a local file, upload it first: `npx --no-install concord-kv backup upload FILE`'
    : ''
  const text = `name: found ${quote(name)}, expected a backup in ${place.name}: ${hint}${upload}`
  throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'name', found: abridge(name) } })
}

/** Describes a backup from its header and trailer. A failure is not thrown, but returned in `info.problem`. */
async function describe(place: BackupPlace, file: KeptFile, keyring: Keyring): Promise<Omit<Listed, 'file'>> {
  const { name, sizeBytes, modifiedMs, unreadable } = file
  const unknown = { revision: null, keys: null, node: null, cluster: null, version: null, isEncrypted: false }
  const about = { name, sizeBytes, createdAt: new Date(modifiedMs).toISOString() }
  if (unreadable !== undefined) return { info: { ...about, ...unknown, problem: unreadable } }
  try {
    const { header } = await openedHeader(await firstLineOf(place, file), keyring)
    const { revision, keys, node, cluster = null, version, createdMs, encryption } = header
    const end = await bytesOf(place, name, Math.max(0, sizeBytes - TRAILER_BYTES), sizeBytes)
    // The trailer is a JSON object without nested objects, so it begins at the file's last '{'.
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
    // An error with a `keyId` means that the backup is encrypted with a key that is not configured.
    const isEncrypted = ConcordError.is(error) && error.details?.['keyId'] !== undefined
    return { info: { ...about, ...unknown, isEncrypted, problem: problemOf(error as Error) } }
  }
}

/**
 * Reads the header of a file. It needs no encryption key, and so cannot tell whether someone has changed the header of
 * an encrypted file. Throws the errors of the place, `CORRUPTED`, and `UNSUPPORTED` for a newer format.
 */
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
