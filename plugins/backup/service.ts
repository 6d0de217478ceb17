/** The backups of one cluster in one storage place, and the service that offers them to the application. */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { OneAtATime } from '../../core/base/one-at-a-time.ts'
import {
  ConcordError,
  type Context,
  type FoundingCall,
  type StateKeeper,
  type Store,
  VERSION,
  quote,
  sleep,
} from '../../core/plugin.ts'
import { type Caller, isCancelled } from './caller.ts'
import { forksOf } from './forks.ts'
import { Catalogue, type Listed, isRecentName, mustFind, nameOf, recentNameOf } from './catalogue.ts'
import { formatFor, type Header } from './format/header.ts'
import { Keyring } from './format/keyring.ts'
import { type Origin, descentOf, originOf } from './founding.ts'
import { type Choice, fallbackOf, inheritedBy } from './history/decide.ts'
import { EvidencePlace } from './history/evidence.ts'
import type { BackupInfo, BackupReport, RestoreReport, RestoreRequest } from './methods.ts'
import type { BackupConfig } from './options.ts'
import { Outcomes } from './outcomes.ts'
import { PartUploads } from './parts.ts'
import { type BackupPlace, directoryOf, placeAt } from './targets/place.ts'
import { readBackup } from './format/read-file.ts'
import { checkRequest, Restorer } from './restorer.ts'
import { type Retention, type Selection, isManagedBy, removeOld, selectOld } from './retention.ts'
import type { SaveTime } from './save-time.ts'
import { Spool } from './spool.ts'
import { TemporaryFiles } from './temporary-files.ts'
import { type Received, receive, withinFreeSpace } from './transfers.ts'
import { withBackupLock } from './lock.ts'
import { backupFile } from './format/write-file.ts'
import { PART_BYTES } from './targets/s3-place.ts'
import { WriteJournal } from './targets/write-journal.ts'

/** The copy of a backup that is restored leaves the rest of the free space to the node's log. */
const RESTORE_DISK_SHARE = 0.9

/** Plugins whose keys are not part of a backup: anchors of the nodes' audit logs, and the notes of this plugin. */
export const LEFT_OUT = ['audit-log', 'backup']

/** Members that support this `applyVersion` can read backups with a stretched key. */
const APPLY_VERSION_WITH_SCRYPT = 5

/** The shared verdicts have room for this many, beside the first and a renewed one of each kept backup. */
const SPARE_VERDICTS = 20

const UNAUTHENTICATED = 'is not encrypted, although a key is configured: nothing proves who wrote it'

interface CleanupRequest extends Retention {
  /** Id of the cluster whose backups are deleted. Default: this one, and those that it has restored at founding. */
  readonly cluster?: string | undefined
}

/** The key that holds the `SavedState` of the latest scheduled or requested backup. It is written only with `afterChangeMs`. */
export const SAVED_KEY = 'saved'

export interface SavedState {
  /** See `StateReading.hash`. */
  readonly hash: string
  readonly revision: number
}

export interface Written extends SavedState, Pick<Header, 'clusterTime'> {
  readonly info: BackupInfo
}

interface Creator extends Caller, Pick<Header, 'isLast' | 'isRecent'> {
  /** Wraps the bytes of the file, to measure the work of making them. */
  readonly measure?: (file: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
}

interface Download {
  readonly sizeBytes: number
  readonly content: AsyncIterable<Uint8Array>
}

/** Where a call finds and stores its backups: the storage place of the config, or a directory that the call names. */
interface Destination {
  readonly place: BackupPlace
  readonly catalogue: Catalogue
  readonly evidence: EvidencePlace
  readonly writer: Pick<BackupPlace, 'write'>
}

export interface Cleaned {
  readonly removed: readonly string[]
}

/** See forks.ts. */
export interface Forks {
  readonly dataDir: string | undefined
  /** Whether this node serves calls. */
  isReady(): boolean
  /** Like `ctx.state.keepWith`, and reports forks from then on. */
  keepWith(keeper: StateKeeper): boolean
  /** Describes the fork, if there is one: see `forkIn`. Also gives undefined if no new cluster would restore a backup. */
  check(signal: AbortSignal): Promise<string | undefined>
  /** See `lossesOf`. */
  losses(request: {
    readonly chosen: string
    readonly over?: string | undefined
    readonly exists?: boolean | undefined
  }): Promise<string[]>
  choose(request: Parameters<Forks['losses']>[0], actor?: string): Promise<Choice>
}

/** What `db.plugin('backup')` returns. Its calls are reported as calls of the operations, so the audit log has them. */
export interface BackupService extends Pick<Backups, 'place'> {
  list(): Promise<BackupInfo[]>
  verify(name: string): Promise<BackupReport>
  create(by: Caller): Promise<BackupInfo>
  restore(request: RestoreRequest, store: Store, by: Caller): Promise<RestoreReport>
  contentOf(name: string, by?: Pick<Caller, 'actor'>): Promise<Download>
  receive(
    name: string,
    content: AsyncIterable<Uint8Array>,
    signal: AbortSignal,
    by?: Pick<Caller, 'actor'>,
  ): Promise<Received>
  cleanup(given?: CleanupRequest, by?: Partial<Caller>): Promise<Cleaned>
  /**
   * Ends a fork of the history, like `concord backup choose`: the cluster with this id continues, and the writes that only
   * other clusters of its name have are given up. Deletes nothing, and needs no leader.
   *
   * @param over the id of one of those; needed if the chosen cluster has no backup, or another has gone on from its newest.
   * @throws `INVALID_ARGUMENT` - `over` is missing or has no backup, or neither this node nor a backup of its cluster name knows
   *   `cluster`. The errors of the backup destination.
   */
  choose(cluster: string, over?: string): Promise<Choice>
  /** For the plugin's operations and verbs, whose calls the host reports. */
  readonly unreported: Backups
}

export function serviceOf(ctx: Context, backups: Backups): BackupService {
  const report = <R>(
    operation: string,
    by: Partial<Caller> | undefined,
    input: { readonly name?: string },
    work: () => Promise<R>,
  ): Promise<R> => ctx.asOperation(`backup.${operation}`, { actor: by?.actor, input }, work)
  // Requests are copied, because they are read long after the call.
  return {
    unreported: backups,
    place: backups.place,
    list: () => backups.list(),
    verify: (name) => backups.verify(name),
    create: (by) => report('create', by, {}, () => backups.create(by)),
    restore: (request, store, by) =>
      report('restore', by, { name: request.name }, () => backups.restore({ ...request }, store, by)),
    contentOf: (name, by) => report('download', by, { name }, () => backups.contentOf(name)),
    receive: (name, content, signal, by) =>
      report('upload', by, { name }, () => backups.receive(name, content, signal)),
    cleanup: (given, by) => report('cleanup', by, {}, () => backups.cleanup({ ...given }, by?.signal)),
    choose: (chosen, over) => backups.forks.choose({ chosen, over }),
  }
}

export class Backups {
  readonly #ctx: Context
  readonly #config: BackupConfig
  readonly spool: Spool
  readonly place: BackupPlace
  readonly evidence: EvidencePlace
  readonly forks: Forks
  /** The config has `atFounding: 'drill'`, and the place refuses all changes. */
  readonly isDrill: boolean
  readonly #keyring: Keyring
  readonly #journal: WriteJournal
  readonly #configured: Destination
  readonly #restorer: Restorer
  /** Listings and cleanups read the header of every backup, so a burst of them must not run side by side. */
  readonly #turns = new OneAtATime()
  /** See `removeOld`. */
  readonly #undeleted = new Set<string>()
  #isApplyingRetention = false
  readonly outcomes: Outcomes
  /** Uploads in parts. */
  readonly parts: PartUploads
  readonly temporary: TemporaryFiles
  /** Set during `setup`, if the last voter makes a backup. */
  saveTime: SaveTime | undefined

  constructor(ctx: Context, config: BackupConfig, place: BackupPlace) {
    this.#ctx = ctx
    this.#config = config
    this.spool = new Spool(ctx.node.dataDir, ctx.node.verifyDataDir)
    this.place = place
    this.#keyring = new Keyring(config)
    this.#journal = new WriteJournal(ctx, place, directoryOf(ctx.node, config) !== undefined)
    const catalogue = new Catalogue(place, this.#keyring, ctx.clock)
    this.evidence = new EvidencePlace(place, this.spool)
    this.forks = forksOf(ctx, this.evidence)
    this.isDrill = config.atFounding === 'drill'
    this.#configured = { place, catalogue, evidence: this.evidence, writer: this.#journal }
    this.#restorer = new Restorer(ctx, this.#keyring)
    this.parts = new PartUploads(ctx, (name, content, isTemporary) =>
      this.receive(name, content, ctx.signal, isTemporary),
    )
    this.temporary = new TemporaryFiles(ctx.clock, this.spool)
    this.outcomes = new Outcomes(ctx, place.name)
  }

  /** Deletes leftover files, and records the last successful backup, so that its age is known after a restart. */
  async begin(): Promise<void> {
    await this.spool.removeLeftovers()
    const nowMs = this.#ctx.clock.wallMs()
    const all = await this.list()
    if (all.length === 0) return
    const { clusterId } = await this.#ctx.store.status()
    const own = [clusterId, ...(originOf(this.#ctx)?.formerClusters ?? [])]
    const good = all.filter(({ problem, cluster }) => problem === null && own.includes(cluster!))
    // A time in the future comes from a wall clock that was wrong, and would hide for long that backups fail.
    const newest = good
      .filter(({ name }) => !isRecentName(name))
      .map(({ createdAt }) => Date.parse(createdAt))
      .find((createdMs) => createdMs <= nowMs)
    if (newest !== undefined) this.outcomes.found(newest)
  }

  /**
   * The destination for the option `path` of one call; without it, that of the config. The journal is not used for a `path`:
   * its records prove nothing about another directory.
   *
   * @param signal of the call.
   * @throws `INVALID_ARGUMENT` - the path is not that of a directory.
   */
  async destinationOf(path: string | undefined, signal: AbortSignal): Promise<Destination> {
    if (path === undefined) return this.#configured
    const { clock } = this.#ctx
    const place = await placeAt(path, { clock, signal })
    const evidence = new EvidencePlace(place, this.spool)
    return { place, catalogue: new Catalogue(place, this.#keyring, clock), evidence, writer: place }
  }

  list(from = this.#configured): Promise<BackupInfo[]> {
    const list = async (): Promise<BackupInfo[]> => (await from.catalogue.list()).map(({ info }) => info)
    return from === this.#configured ? this.#turns.share('list', list) : list()
  }

  /**
   * @param isTemporary the backup is kept only for one download, and not in the storage place.
   * @throws `CONFLICT` - another backup is running.
   */
  async create(caller: Caller, isTemporary = false, to = this.#configured): Promise<BackupInfo> {
    try {
      return await withBackupLock(this.#ctx, caller.signal, (signal) =>
        this.createLocked({ ...caller, signal }, isTemporary, to),
      )
    } catch (error) {
      // The caller gets the error; the log is where an alert sends the operator.
      if (!isCancelled(caller)) this.#ctx.log.warn({ err: error, by: caller.actor }, 'no backup was created')
      throw error
    }
  }

  /** For callers that already hold the backup lock. */
  async createLocked(caller: Creator, isTemporary = false, to = this.#configured): Promise<BackupInfo> {
    const { clock, log, space } = this.#ctx
    try {
      const writer = isTemporary ? this.temporary : to.writer
      const write = (): Promise<Written> => this.#write(caller, writer)
      const isRecorded = writer === this.#journal && caller.isLast !== true
      const saveTime = isRecorded ? this.saveTime : undefined
      const { info: made, hash, revision } = await (saveTime?.measure(write) ?? write())
      if (isRecorded && this.#config.afterChangeMs !== undefined)
        await space.put(SAVED_KEY, { hash, revision } satisfies SavedState).catch(() => undefined)
      const place = isTemporary ? 'a file of the caller' : to.place.name
      this.outcomes.made(clock.wallMs())
      log.info({ name: made.name, keys: made.keys, sizeBytes: made.sizeBytes, place }, 'backup created')
      return made
    } catch (error) {
      if (!isCancelled(caller)) this.outcomes.failed(clock.wallMs())
      throw error
    }
  }

  /** Stretches a passphrase ahead of time, which would otherwise delay the first recent backup of a new leader. */
  async prepareKey(): Promise<void> {
    await this.#keyring.newCipher(await this.#scryptClusterId({ isRecent: true }))
  }

  /** Makes a recent backup, without the lock. It is not counted in `outcomes`, where it would hide that scheduled backups fail. */
  createRecent(creator: Pick<Creator, 'signal' | 'measure' | 'progress'>): Promise<Written> {
    const write: BackupPlace['write'] = async (name, file, signal) => {
      // The journal costs two replicated writes, so it is used only where no listing shows what a killed write has left.
      const { place, s3 } = this.#config
      const needsJournal = place !== undefined || (s3 !== undefined && (await stat(file)).size > PART_BYTES)
      await (needsJournal ? this.#journal : this.place).write(name, file, signal)
    }
    return this.#write({ ...creator, isRecent: true }, { write })
  }

  async #write(creator: Creator, writer: Destination['writer']): Promise<Written> {
    const { signal, progress, isLast, isRecent, measure } = creator
    const { state, clock, node } = this.#ctx
    const { level } = this.#config
    const { cipher, encryption } = (await this.#keyring.newCipher(await this.#scryptClusterId(creator))) ?? {}
    const endTerm = isLast && (await this.#termAsOnlyVoter())
    const createdMs = clock.wallMs()
    const reading = await state.read({ leaveOut: LEFT_OUT, signal })
    const { cluster, revision, skipsSinceMs, clusterTime, wallTime, keys, spaces } = reading
    const header: Header = {
      ...formatFor(reading.applyVersion, encryption),
      node: node.id,
      version: VERSION,
      cluster,
      clusterName: state.clusterName ?? null,
      ...descentOf(this.#ctx),
      isUnchanged: reading.isUnchanged || undefined,
      isLast,
      isRecent,
      endTerm,
      createdMs,
      revision,
      skipsSinceMs,
      clusterTime,
      wallTime,
      keys,
      spaces,
      encryption,
    }
    const name = isRecent === true ? recentNameOf(createdMs, cluster!) : nameOf(createdMs)
    const report = progress && ((bytes: number) => progress(bytes, reading.share))
    const file = backupFile(header, reading, { level, cipher, progress: report })
    const store = async (path: string): Promise<number> => {
      const { size } = await stat(path)
      await writer.write(name, path, signal)
      return size
    }
    // The spool may fail before it reads anything, and then nothing else closes `reading`.
    const sizeBytes = await this.spool
      .with(measure?.(file) ?? file, signal, store)
      .finally(() => reading.close())
    const info: BackupInfo = {
      name,
      sizeBytes,
      createdAt: new Date(createdMs).toISOString(),
      revision,
      keys,
      node: node.id,
      cluster: cluster ?? null,
      version: header.version,
      isEncrypted: cipher !== undefined,
      problem: null,
    }
    return { info, hash: reading.hash, revision, clusterTime }
  }

  async #termAsOnlyVoter(): Promise<number | undefined> {
    const { term, members } = await this.#ctx.store.status()
    return members.filter(({ role }) => role === 'voter').length === 1 ? term : undefined
  }

  /**
   * The cluster id that salts scrypt; undefined for a random key, and while a member could not read the result. A member
   * that does not respond is ignored: during an upgrade it is the one being replaced, and an outage must not weaken backups.
   */
  async #scryptClusterId({ isRecent }: Pick<Header, 'isRecent'>): Promise<string | undefined> {
    if (!this.#keyring.hasPassphrase) return undefined
    const { store, log } = this.#ctx
    // A recent backup must not wait for a lost member, and every version that has its option can read it.
    const older = (isRecent === true ? [] : await store.cluster.status()).filter(
      ({ state }) => state !== null && (state.maxApplyVersion ?? 0) < APPLY_VERSION_WITH_SCRYPT,
    )
    if (older.length === 0) return (await store.status()).clusterId
    const members = older.map(({ name }) => name)
    log.warn({ members }, 'the passphrase for backups is not stretched until these members are upgraded')
    return undefined
  }

  async verify(name: string, from = this.#configured): Promise<BackupReport> {
    const file = await mustFind(from.place, name)
    if (from !== this.#configured) return from.catalogue.verify(file)
    const { verdicts } = from.catalogue
    verdicts.load(this.#ctx.space)
    const former = verdicts.problemOf(file)
    const report = await from.catalogue.verify(file)
    this.outcomes.verified(report.isValid)
    if (report.problem !== former) await this.#shareVerdicts()
    return report
  }

  /** Never rejects: a verdict that is not shared costs another member one download. */
  async #shareVerdicts(): Promise<void> {
    const { space, log, signal } = this.#ctx
    const count = 2 * this.#config.keepCount + SPARE_VERDICTS
    await this.#configured.catalogue.verdicts.share(space, count).catch((error: unknown) => {
      if (!signal.aborted) log.warn({ err: error }, 'cannot record which backups are verified')
    })
  }

  /** Why a new cluster could not restore this backup; null if it could. Reads the whole file. */
  async problemWith(name: string): Promise<string | null> {
    const { catalogue } = this.#configured
    const found = (await catalogue.list()).find(({ info }) => info.name === name)
    if (found === undefined) return 'it is missing'
    const { file, info } = found
    if (info.problem !== null) return info.problem
    if (this.#config.key !== undefined && !info.isEncrypted) return `it ${UNAUTHENTICATED}`
    return catalogue.isVerified(file) ? null : (await catalogue.verify(file, this.#ctx.signal)).problem
  }

  /** See `Restorer.restore`. */
  async restore(
    request: RestoreRequest,
    store: Store,
    caller: Caller,
    from = this.#configured,
  ): Promise<RestoreReport> {
    const { name } = request
    checkRequest(request)
    const restoreFrom = async (file: string): Promise<RestoreReport> => {
      const warnings = await this.#warningsFor(name, file)
      const report = await this.#restorer.restore(file, request, store, caller)
      return warnings.length === 0 ? report : { ...report, warnings }
    }
    const uploaded = from === this.#configured ? this.temporary.take(name) : undefined
    if (uploaded !== undefined) {
      try {
        return await restoreFrom(uploaded.path)
      } finally {
        await uploaded.remove()
      }
    }
    await mustFind(from.place, name)
    const content = withinFreeSpace(from.place.read(name), this.spool.dir, RESTORE_DISK_SHARE)
    return this.spool.with(content, caller.signal, restoreFrom)
  }

  /** See `Restorer.restoreFirst`. */
  restoreFirst(
    name: string,
    call: FoundingCall,
    origin: Origin,
    after: Pick<Header, 'revision' | 'skipsSinceMs'>,
  ): Promise<void> {
    const content = withinFreeSpace(this.place.read(name), this.spool.dir, RESTORE_DISK_SHARE)
    return this.spool.with(content, call.signal, async (file) => {
      // No operator has chosen this file, and it brings its own tokens.
      if (await this.#isUnauthenticated(file)) throw new Error(`it ${UNAUTHENTICATED}`)
      await this.#restorer.restoreFirst(file, call, origin, after)
    })
  }

  /** Only encryption authenticates a backup: any writer to the place can forge one without it. */
  async #isUnauthenticated(file: string): Promise<boolean> {
    if (this.#config.key === undefined) return false
    const content = createReadStream(file)
    const { header } = await readBackup(content, this.#keyring).finally(() => content.destroy())
    return header.encryption === undefined
  }

  async #warningsFor(name: string, file: string): Promise<string[]> {
    if (!(await this.#isUnauthenticated(file))) return []
    const warning = `${name} ${UNAUTHENTICATED}`
    this.#ctx.log.warn(warning)
    return [warning]
  }

  /** The unchanged bytes of the file. */
  async contentOf(name: string): Promise<Download> {
    const temporaryBytes = this.temporary.sizeOf(name)
    if (temporaryBytes !== undefined) return { sizeBytes: temporaryBytes, content: this.temporary.read(name) }
    const { sizeBytes } = await mustFind(this.place, name)
    return { sizeBytes, content: this.place.read(name) }
  }

  /** See `receive` in transfers.ts. */
  receive(
    name: string,
    content: AsyncIterable<Uint8Array>,
    signal: AbortSignal,
    isTemporary = false,
  ): Promise<Received> {
    const journal = isTemporary ? this.temporary : this.#journal
    const to = { place: this.place, journal, spool: this.spool, keyring: this.#keyring, isTemporary }
    return receive(to, name, content, signal)
  }

  /**
   * @param select narrows the backups that the rules count and delete.
   * @param intervalMs of the schedule, for a run that may leave work to the next one.
   */
  async cleanup(
    given: CleanupRequest = {},
    signal: AbortSignal = this.#ctx.signal,
    from = this.#configured,
    select: (listed: Listed) => boolean = () => true,
    intervalMs?: number,
  ): Promise<Cleaned> {
    return this.#turns.run(`cleanup ${from.place.name}`, undefined, () =>
      this.#cleanup(given, signal, from, select, intervalMs),
    )
  }

  async #cleanup(
    given: CleanupRequest,
    signal: AbortSignal,
    from: Destination,
    select: (listed: Listed) => boolean,
    intervalMs: number | undefined,
  ): Promise<Cleaned> {
    const { place, catalogue } = from
    const { store, clock, log } = this.#ctx
    const isGiven = given.keepCount !== undefined || given.keepDays !== undefined
    const rules = isGiven ? given : this.#config
    const isConfigured = from === this.#configured
    if (isConfigured) catalogue.verdicts.load(this.#ctx.space)
    const all = await catalogue.list()
    const clusters = [...new Set(all.flatMap(({ info }) => info.cluster ?? []))]
    if (given.cluster !== undefined && !clusters.includes(given.cluster)) {
      const text = `cluster: found ${quote(given.cluster)}, expected the id of a cluster with backups in ${place.name}: ${clusters.join(', ') || 'there is none'}`
      throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'cluster' } })
    }
    const cluster = given.cluster ?? (await store.status()).clusterId
    const origin = given.cluster === undefined ? originOf(this.#ctx) : undefined
    const own = [cluster, ...(origin?.formerClusters ?? [])]
    const others = clusters.filter((one) => !own.includes(one))
    if (others.length > 0) log.info({ clusters: others }, 'retention keeps the backups of other clusters')
    const fork = isConfigured ? await this.forks.check(signal) : undefined
    if (fork !== undefined) log.error(`a new cluster would not restore this one's backups, because ${fork}`)
    const managed = await this.#managedAmong(all, cluster, origin, from, signal)
    const nowMs = clock.wallMs()
    let selection: Selection
    try {
      selection = await selectOld(catalogue, managed.filter(select), rules, { nowMs, signal, intervalMs })
    } finally {
      // Also after a failed download, so that the earlier ones are not repeated.
      if (isConfigured) await this.#shareVerdicts()
    }
    const { names, reports } = selection
    const damaged = reports.filter(({ isValid }) => !isValid)
    for (const { name, problem } of damaged) log.warn({ name, problem }, 'a backup is damaged')
    if (reports.length > 0 && isConfigured) this.outcomes.verified(damaged.length === 0)
    const undeleted = isConfigured ? this.#undeleted : undefined
    const { removed, errors } = await removeOld(place, names, { clock, signal }, undeleted)
    if (removed.length > 0) log.info({ removed }, 'old backups deleted')
    if (errors.length > 0) throw errors[0]
    return { removed }
  }

  /** The backups that `cluster` may delete: its own, and with `origin` those of the history that it continues. */
  async #managedAmong(
    all: readonly Listed[],
    cluster: string,
    origin: Origin | undefined,
    from: Destination,
    signal: AbortSignal,
  ): Promise<Listed[]> {
    const evidence = (origin ?? this.saveTime) && (await from.evidence.read(signal))
    const inherited = origin && evidence && inheritedBy({ cluster, ...descentOf(this.#ctx) }, evidence)
    const fallbackMs = evidence && fallbackOf(cluster, evidence)
    const isContinued = ({ info }: Listed): boolean =>
      info.cluster === cluster
        ? Date.parse(info.createdAt) !== fallbackMs
        : inherited?.has(info.name) === true
    return all.filter((listed) => isManagedBy(listed.info.cluster ?? cluster, listed)).filter(isContinued)
  }

  /**
   * Lists the recent backups that this cluster may delete.
   *
   * @param cluster the id of this cluster.
   */
  async listRecent(cluster: string, signal: AbortSignal): Promise<Listed[]> {
    const from = this.#configured
    const all = await this.#turns.run('list', signal, () => from.catalogue.list())
    const managed = await this.#managedAmong(all, cluster, originOf(this.#ctx), from, signal)
    return managed.filter(({ header }) => header?.isRecent === true)
  }

  /**
   * Runs after each scheduled backup. Does nothing while the previous run continues.
   *
   * @param intervalMs the time until the next scheduled backup.
   */
  async applyRetention(intervalMs?: number): Promise<void> {
    if (this.outcomes.hasFailed || this.#isApplyingRetention) return
    this.#isApplyingRetention = true
    try {
      await this.cleanup({}, this.#ctx.signal, this.#configured, undefined, intervalMs)
    } finally {
      this.#isApplyingRetention = false
    }
  }

  /** Applies the rules to last backups alone: without a schedule, one that was requested stays until `cleanup`. */
  async removeOldLastBackups(): Promise<void> {
    await this.cleanup({}, this.#ctx.signal, this.#configured, ({ header }) => header?.isLast === true)
  }

  /** Yields to other work for this many ms, while a caller waits. */
  pause = (ms = 0): Promise<void> => sleep(this.#ctx.clock, ms, { keepAlive: true })
}
