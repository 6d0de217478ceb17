/** Lists the backups in a storage place, from their first and last lines, and verifies them. */
import { isDesktopFile } from '../../core/base/desktop-files.ts'
import { type Clock, ConcordError, abridge, quote } from '../../core/plugin.ts'
import { usersKeys } from './format/contents.ts'
import { type Header, LINE_BYTES_MAX, headerOf, problemOf, trailerOf } from './format/header.ts'
import type { Keyring } from './format/keyring.ts'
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

/** `concord_backup_20260131T030000.000Z.backup`, so that the alphabetical order is the order of time. */
export const nameOf = (createdMs: number): string =>
  `${NAME_PREFIX}${new Date(createdMs).toISOString().replaceAll(/[-:]/g, '')}${SUFFIX}`

/** Reverses `nameOf`; NaN for another name. */
export function timeIn(name: string): number {
  const stamp = name.slice(NAME_PREFIX.length, -SUFFIX.length)
  const createdMs = Date.parse(stamp.replace(/^(\d{4})(\d\d)(\d\dT\d\d)(\d\d)/, '$1-$2-$3:$4:'))
  return !Number.isNaN(createdMs) && nameOf(createdMs) === name ? createdMs : NaN
}

export interface Listed {
  readonly file: KeptFile
  readonly info: BackupInfo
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
  #known: ReadonlyMap<string, BackupInfo> = new Map()
  readonly verdicts: Verdicts

  constructor(place: BackupPlace, keyring: Keyring, clock: Clock) {
    this.#place = place
    this.#keyring = keyring
    this.#clock = clock
    this.verdicts = new Verdicts(place.name, clock)
  }

  /** The newest backup first. */
  async list(): Promise<Listed[]> {
    const files = (await this.#place.list()).filter(({ name }) => isBackupName(name))
    const found: Listed[] = []
    for (let at = 0; at < files.length; at += TOGETHER) {
      found.push(...(await Promise.all(files.slice(at, at + TOGETHER).map((file) => this.#find(file)))))
    }
    const sound = found.filter(({ info }) => info.problem === null)
    this.#known = new Map(sound.map(({ file, info }) => [idOf(file), info]))
    this.verdicts.keepOnly(files)
    return found
      .map((listed) => this.#withVerdict(listed))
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
        if (++keys % 1024 === 0) await new Promise<void>((resolve) => void this.#clock.after(0, resolve))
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
    return { file, info: known ?? (await infoOf(this.#place, file, this.#keyring)) }
  }

  #withVerdict({ file, info }: Listed): Listed {
    const problem = info.problem ?? this.verdicts.problemOf(file)
    return { file, info: { ...info, problem } }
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

async function infoOf(place: BackupPlace, file: KeptFile, keyring: Keyring): Promise<BackupInfo> {
  const { name, sizeBytes, modifiedMs, unreadable } = file
  const unknown = { revision: null, keys: null, node: null, cluster: null, version: null, isEncrypted: false }
  const about = { name, sizeBytes, createdAt: new Date(modifiedMs).toISOString() }
  if (unreadable !== undefined) return { ...about, ...unknown, problem: unreadable }
  try {
    const { header } = await openedHeader(await firstLineOf(place, file), keyring)
    const { revision, keys, node, cluster = null, version, createdMs, encryption } = header
    const end = await bytesOf(place, name, Math.max(0, sizeBytes - TRAILER_BYTES), sizeBytes)
    const last = end.subarray(Math.max(0, end.lastIndexOf('{'))).toString('latin1')
    const isComplete = last.endsWith('\n') && trailerOf(last) !== undefined
    return {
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
  } catch (error) {
    const isEncrypted = ConcordError.is(error) && error.details?.['keyId'] !== undefined
    return { ...about, ...unknown, isEncrypted, problem: problemOf(error as Error) }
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
