/**
 * Carries the state from a cluster that was lost to the next one of its name: the last backup when the last voter closes,
 * and the restore of the newest backup at founding.
 */
import { randomBytes } from 'node:crypto'
import { realpath } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from 'node:path'
import { Readable } from 'node:stream'
import { ConcordError, type Context, type FoundingCall } from '../../core/plugin.ts'
import { headerIn, isBackupName, nameOf, timeIn } from './catalogue.ts'
import { EndMarks } from './end-marks.ts'
import { type Header, problemOf } from './format/header.ts'
import { removeLeftovers } from './leftovers.ts'
import type { BackupConfig } from './options.ts'
import { SaveTime } from './save-time.ts'
import type { Backups } from './service.ts'
import { type BackupPlace, type KeptFile, directoryOf } from './targets/place.ts'

/** The backup with which a cluster began; `ctx.state.origin`. */
export interface Origin {
  readonly name: string
  /** When the backup was started, and when it was restored; in ms since 1970 UTC. */
  readonly createdMs: number
  readonly restoredMs: number
  /** Names of damaged files that may have been newer backups. */
  readonly damaged: readonly string[]
  /** Ids of the clusters that this one continues, the latest first. Their clients follow this cluster. */
  readonly formerClusters: readonly string[]
}

interface Candidate {
  readonly file: KeptFile
  /** Not authenticated yet. */
  readonly header: Header
}

/** Bounds the lists of an `Origin`. */
const MAX_LISTED = 100
const PARALLEL_READS = 8
const CLAIM_AGAIN_MS = 15_000
const MARK_TEXT =
  'The name of this file records an orderly stop of a Concord cluster. Keep it with the backups.\n'
const START_EMPTY =
  'To start empty on purpose, start the instances with CONCORD_BACKUP_AT_FOUNDING=empty (plugins.backup.atFounding)'

export const originOf = ({ state }: Pick<Context, 'state'>): Origin | undefined =>
  state.origin as Origin | undefined

/** How old the backup was when it was restored: the writes of that time may be lost. */
const ageSecondsOf = ({ createdMs, restoredMs }: Origin): number => Math.max(0, restoredMs - createdMs) / 1000

/** For `reports.backup` in the status. */
export function originReport(ctx: Context): object {
  const origin = originOf(ctx)
  if (origin === undefined) return {}
  const { name, createdMs, damaged } = origin
  const createdAt = new Date(createdMs).toISOString()
  return { foundedFrom: { name, createdAt, ageSeconds: ageSecondsOf(origin), damaged } }
}

/** Only during `setup`. Does nothing unless a plugin manages the members, and the place outlives this instance. */
export async function keepState(ctx: Context, config: BackupConfig, backups: Backups): Promise<void> {
  if (config.atFounding === 'empty' || (await isInDataDirectory(ctx, config))) return
  const marks = marksOf(ctx, backups)
  const withRemedy = (error: unknown): never => {
    throw new Error(`${backups.place.name}: ${(error as Error).message}. ${START_EMPTY}`, { cause: error })
  }
  const isKept = ctx.state.keepWith({
    end: {
      mark: (call) => marks.mark(call),
      resume: (call) => marks.resume(call),
      claim: (call) => marks.claim(call),
      beforeFounding: (signal) => marks.beforeFounding(signal).catch(withRemedy),
    },
    restore: (call) => restoreNewest(ctx, backups, marks, call).catch(withRemedy),
    // Without the lock, which is a write.
    save: async (signal) => {
      const { createdAt } = await backups.createLocked({ signal, isLast: true })
      marks.saved(Date.parse(createdAt))
    },
  })
  if (!isKept) return
  backups.saveTime = new SaveTime(ctx)
  removeLeftovers(ctx, backups, marks, () => originOf(ctx))
  if (config.schedule === undefined)
    ctx.unsafe('no schedule: if all instances are killed, every write since the newest backup is lost')
  ctx.metrics.gauge({
    name: 'founding_age',
    unit: 'seconds',
    help: 'Age of the backup that this cluster restored when it was founded; absent if it restored none',
    collect: (set) => {
      const origin = originOf(ctx)
      if (origin !== undefined) set(ageSecondsOf(origin))
    },
  })
}

function marksOf({ state }: Context, backups: Backups): EndMarks {
  const { place, spool } = backups
  return new EndMarks({
    list: async () => (await place.list()).map(({ name }) => name),
    write: (name, signal) =>
      spool.with(Readable.from([Buffer.from(MARK_TEXT)]), signal, (file) => place.write(name, file, signal)),
    remove: (name) => place.remove(name),
    uniqueId: () => randomBytes(4).toString('hex'),
    async newestCluster(signal) {
      const { found } = await headersIn(place, signal)
      return newestFirst(ofCluster(found, state.clusterName))[0]?.header.cluster
    },
    async verify(clusterId, backupMs, signal) {
      const name = nameOf(backupMs)
      const problem = await backups.problemAsLast(name, clusterId)
      if (problem !== null)
        throw new Error(`its last backup, ${name} in ${place.name}, is of no use: ${problem}`)
      const { found } = await headersIn(place, signal)
      const later = found.find(({ header }) => header.formerClusters?.includes(clusterId))
      if (later !== undefined)
        throw new Error(
          `the cluster that made ${later.file.name} has already continued this one, perhaps from an older backup than ${name}`,
        )
    },
  })
}

async function isInDataDirectory({ node }: Context, config: BackupConfig): Promise<boolean> {
  const dir = directoryOf(node, config)
  if (dir === undefined || node.dataDir === undefined) return false
  const path = relative(node.dataDir, await realPathOf(resolve(dir)))
  return !isAbsolute(path) && path.split(sep)[0] !== '..'
}

/** The end of the path need not exist. */
const realPathOf = (path: string): Promise<string> =>
  realpath(path).catch(async () =>
    dirname(path) === path ? path : join(await realPathOf(dirname(path)), basename(path)),
  )

/** Only damage leads to an older backup: any other error may pass, or be corrected, without a loss. */
async function restoreNewest(
  ctx: Context,
  backups: Backups,
  marks: EndMarks,
  call: FoundingCall,
): Promise<void> {
  const { log, clock, state } = ctx
  const { place } = backups
  const { found, damaged, archived } = await headersIn(place, call.signal)
  const own = newestFirst(ofCluster(found, state.clusterName))
  for (const { file, header } of own) {
    checkArchived(archived, [file])
    const { name } = file
    const formerClusters = [header.cluster!, ...(header.formerClusters ?? [])]
    const origin: Origin = {
      name,
      createdMs: header.createdMs,
      restoredMs: clock.wallMs(),
      damaged: [...damaged.keys()].slice(-MAX_LISTED),
      formerClusters: formerClusters.slice(0, MAX_LISTED),
    }
    const claim = (signal: AbortSignal): Promise<unknown> =>
      marks.beforeRestore(
        header.cluster!,
        Math.trunc(header.createdMs),
        [...damaged.keys()].map(timeIn),
        signal,
      )
    let claimError: unknown
    // Claim the end only here, where the file has been found intact.
    const restore: FoundingCall['restore'] = async (...given) => {
      claimError = await claim(call.signal)
      return call.restore(...given)
    }
    try {
      await backups.restoreFirst(name, { ...call, restore }, origin, highestRevision(own))
    } catch (error) {
      if (!ConcordError.is(error) || error.code !== 'CORRUPTED')
        throw new Error(`${name}: ${(error as Error).message}`, { cause: error })
      damaged.set(name, problemOf(error))
      continue
    }
    if (claimError !== undefined) {
      log.warn(
        { err: claimError },
        'cannot record yet that the former cluster is replaced: until then its instances do not join with their disks',
      )
      repeatClaim(ctx, claim)
    }
    for (const [skipped, problem] of damaged)
      log.error(
        { name: skipped, problem },
        'a backup is damaged: if it is the newer one, its writes are lost',
      )
    const ageSeconds = Math.round(ageSecondsOf(origin))
    return log.warn(
      { name, place: place.name, ageSeconds },
      `this new cluster has restored a backup that is ${ageSeconds} s old: any later writes are lost`,
    )
  }
  checkArchived(
    archived,
    found.map(({ file }) => file),
  )
  const [first] = damaged
  if (first !== undefined) throw new Error(`it has only damaged backups, such as ${first.join(': ')}`)
  const unnamed = found.find(({ header }) => header.clusterName === undefined)
  if (unnamed !== undefined) {
    const remedy = 'If it is of this one, start empty, and run `npx concord-kv backup restore`'
    throw new Error(`${unnamed.file.name} is of an earlier version, and does not name its cluster. ${remedy}`)
  }
  log.warn(
    { place: place.name },
    `this new cluster starts empty: the place has no backup of a cluster named "${state.clusterName}"`,
  )
}

/** Until it resolves without an error, or the node closes. */
function repeatClaim({ clock, signal }: Context, claim: (signal: AbortSignal) => Promise<unknown>): void {
  const attempt = async (): Promise<void> => {
    const failure = await claim(signal).catch((error: unknown) => error)
    if (failure !== undefined && !signal.aborted) timer = clock.after(CLAIM_AGAIN_MS, () => void attempt())
  }
  let timer = clock.after(CLAIM_AGAIN_MS, () => void attempt())
  signal.addEventListener('abort', () => clock.cancel(timer))
}

/** `damaged` has the problems of the files whose first line is not a header, by name. */
async function headersIn(
  place: BackupPlace,
  signal: AbortSignal,
): Promise<{
  readonly found: Candidate[]
  readonly damaged: Map<string, string>
  readonly archived: KeptFile[]
}> {
  const all = (await place.list()).filter(({ name }) => isBackupName(name))
  const files = all.filter(({ unreadable }) => unreadable === undefined)
  const archived = all.filter(({ unreadable }) => unreadable !== undefined)
  const found: Candidate[] = []
  const damaged = new Map<string, string>()
  const read = async (file: KeptFile): Promise<void> => {
    try {
      found.push({ file, header: await headerIn(place, file) })
    } catch (error) {
      if (!ConcordError.is(error)) throw error
      // A listing does not show every kind of archive.
      if (error.code === 'NOT_READY') archived.push({ ...file, unreadable: problemOf(error) })
      else if (error.code === 'CORRUPTED') damaged.set(file.name, problemOf(error))
      else throw error
    }
  }
  for (let at = 0; at < files.length; at += PARALLEL_READS) {
    signal.throwIfAborted()
    await Promise.all(files.slice(at, at + PARALLEL_READS).map(read))
  }
  return { found, damaged, archived }
}

/** Buckets archive their old files. Throws if one of them is not older than any of the `readable` files. */
function checkArchived(archived: readonly KeptFile[], readable: readonly KeptFile[]): void {
  const newer = archived.find(({ modifiedMs }) => readable.every((file) => file.modifiedMs <= modifiedMs))
  if (newer !== undefined) throw new Error(`${newer.name}: ${newer.unreadable}`)
}

/** By id, because a member of an earlier version does not name the cluster in its backups. COMPAT(data, a02cb9ec) */
function ofCluster(all: readonly Candidate[], name: string | undefined): Candidate[] {
  const ids = new Set(
    all.flatMap(({ header }) => (header.clusterName === name ? (header.cluster ?? []) : [])),
  )
  return all.filter(({ header }) => ids.has(header.cluster!))
}

/** Wall clocks decide only between clusters of which neither continues the other. */
function newestFirst(backups: readonly Candidate[]): Candidate[] {
  const byRevision = backups.toSorted(
    ({ header: a }, { header: b }) => b.revision - a.revision || b.createdMs - a.createdMs,
  )
  const continued = new Set(backups.flatMap(({ header }) => header.formerClusters ?? []))
  const clusters = [...Map.groupBy(byRevision, ({ header }) => header.cluster!).values()]
  const newest = (cluster: readonly Candidate[]): Header => cluster[0]!.header
  const lines = clusters
    .map(newest)
    .filter(({ cluster }) => !continued.has(cluster!))
    .toSorted((a, b) => b.createdMs - a.createdMs)
  const ordered = lines.flatMap(({ cluster, formerClusters = [] }) =>
    byRevision.filter(({ header }) => header.cluster === cluster || formerClusters.includes(header.cluster!)),
  )
  return [...new Set([...ordered, ...byRevision])]
}

/**
 * The highest revision of all backups, also of damaged ones, and its time. `ctx.state.restore` adds 1000 for each ms since then,
 * which is more than a cluster can write. So the new revision also exceeds those of a cluster that restored the same backup
 * earlier, and was lost before it made its own.
 */
function highestRevision(backups: readonly Candidate[]): { revision: number; skipsSinceMs: number } {
  const { revision, createdMs } = backups
    .map(({ header }) => header)
    .reduce((a, b) => ((b.revision - a.revision || a.createdMs - b.createdMs) > 0 ? b : a))
  return { revision, skipsSinceMs: createdMs }
}
