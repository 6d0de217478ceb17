/**
 * Decides who goes on after all instances have stopped in order: the last voter with its disk, or a new cluster with the last
 * backup. Never both. The decision is made by small files in the place, whose names say everything:
 *
 *   ended      the last voter has stored its last backup, and accepts no write before it has written `resumed`
 *   resumed    the last voter wants to go on
 *   claimed    another instance wants to found a new cluster
 *   replaced   the claim has won, for good
 *
 * Each side writes its mark and then lists the place, so at least one sees the other. If both do, the last voter gives way.
 * No decision needs a delete or an overwrite, so a write that arrives late undoes none.
 */
import type { EndCall, EndKeeper } from '../../core/plugin.ts'

type Kind = 'ended' | 'resumed' | 'claimed' | 'replaced'

/** One stop of a cluster. */
interface End {
  readonly clusterId: string
  readonly term: number
  /** `createdMs` of the last backup; `NO_BACKUP` if the cluster had not received its first state. */
  readonly backupMs: number
}

interface Mark extends End {
  readonly name: string
  readonly kind: Kind
}

const NO_BACKUP = 0
const NAME = /^concord_end_([\w-]+)\.(\d+)\.(\d+)\.[0-9a-z]+\.(ended|resumed|claimed|replaced)$/

export interface MarkPlace {
  /** The names of all files, including each whose `write` has resolved on any instance. */
  list(): Promise<readonly string[]>
  write(name: string, signal: AbortSignal): Promise<void>
  remove(name: string): Promise<void>
  /** Digits and lower-case letters that keep two writers from using the same name. */
  uniqueId(): string
  /** The cluster whose backup a new cluster would restore. */
  newestCluster(signal: AbortSignal): Promise<string | undefined>
  /** Rejects with the reason unless this backup can be restored, and is the newest of its cluster and of those that continue it. */
  verify(clusterId: string, backupMs: number, signal: AbortSignal): Promise<void>
}

const find = (marks: readonly Mark[], kind: Kind): Mark | undefined =>
  marks.find((mark) => mark.kind === kind)

/** The mark of an end that the last voter has not taken back. */
const openEnd = (marks: readonly Mark[]): Mark | undefined =>
  find(marks, 'resumed') === undefined ? find(marks, 'ended') : undefined

function newestOf(all: readonly Mark[], clusterId: string): Mark[] {
  const own = all.filter((mark) => mark.clusterId === clusterId)
  const newestTerm = own.reduce((highest, { term }) => Math.max(highest, term), 0)
  return own.filter(({ term }) => term === newestTerm)
}

export class EndMarks implements EndKeeper {
  readonly #place: MarkPlace
  #backupMs = NO_BACKUP

  constructor(place: MarkPlace) {
    this.#place = place
  }

  /** This node has stored its last backup. */
  saved(backupMs: number): void {
    this.#backupMs = backupMs
  }

  mark({ clusterId, term, signal }: EndCall): Promise<void> {
    return this.#add('ended', { clusterId, term, backupMs: this.#backupMs }, [], signal)
  }

  async resume({ clusterId, term, signal }: EndCall): Promise<boolean> {
    const before = await this.#marksOf({ clusterId, term })
    if (find(before, 'replaced') !== undefined) return false
    const end = openEnd(before)
    // End a cluster without a state: no backup names it, so empty instances would found another one beside it.
    if (end?.backupMs === NO_BACKUP) return this.#giveWay(end, before, signal)
    const claimed = find(before, 'claimed')
    // Write it even if `ended` is missing: that write may still arrive.
    if (claimed === undefined)
      await this.#add('resumed', before[0] ?? { clusterId, term, backupMs: NO_BACKUP }, before, signal)
    const after = await this.#marksOf({ clusterId, term })
    const rival = claimed ?? find(after, 'claimed') ?? find(after, 'replaced')
    if (rival === undefined) return true
    return this.#giveWay(rival, after, signal)
  }

  async claim({ clusterId, term, mayClaim, signal }: Parameters<EndKeeper['claim']>[0]): Promise<boolean> {
    const marks = newestOf(await this.#list(), clusterId)
    if (marks.some((mark) => mark.term < term)) {
      // Tell the nodes with older logs: the last voter has gone on without this plugin, or with an earlier version.
      // COMPAT(wire, e996b295)
      await this.#add('resumed', marks[0]!, marks, signal)
      throw new Error('the cluster has run again since its last orderly stop')
    }
    if (find(marks, 'replaced') !== undefined) return true
    const end = openEnd(marks)
    if (end === undefined) throw new Error('no backup is marked as the end of the cluster')
    // Claim a cluster without a state at once: it has nothing to continue, and no restore would claim it.
    if (end.backupMs === NO_BACKUP) return this.#replace(end, marks, signal)
    if (!mayClaim) return false
    await this.#place.verify(clusterId, end.backupMs, signal)
    return this.#replace(end, marks, signal)
  }

  /** Writes no `replaced`, because the backup has not been verified. */
  async beforeFounding(signal: AbortSignal): Promise<string | undefined> {
    const all = await this.#list()
    const clusterId = all.length === 0 ? undefined : await this.#place.newestCluster(signal)
    if (clusterId === undefined) return undefined
    const before = newestOf(all, clusterId)
    const end = openEnd(before)
    if (end !== undefined) await this.#add('claimed', end, before, signal)
    const after = newestOf(await this.#list(), clusterId)
    return find(after, 'replaced') === undefined ? find(after, 'resumed')?.name : undefined
  }

  /**
   * Called before a new cluster restores an intact backup. Completes the claim of the end that the backup belongs to, if any.
   *
   * @param damagedMs `createdMs` of the damaged backups that were passed over.
   * @returns the error if the claim could not be written, which does not prevent the restore.
   * @throws if instances have given up their data for a later backup than this one.
   */
  async beforeRestore(
    clusterId: string,
    backupMs: number,
    damagedMs: readonly number[],
    signal: AbortSignal,
  ): Promise<unknown> {
    const all = await this.#list()
    const isPassedOver = (mark: Mark): boolean =>
      mark.backupMs > backupMs && (mark.clusterId === clusterId || damagedMs.includes(mark.backupMs))
    const promised = all.filter((mark) => mark.kind === 'replaced' && isPassedOver(mark))
    if (promised.length > 0) {
      const names = promised.map(({ name }) => name).join(', ')
      throw new Error(
        `the former cluster ended with a later backup, which is now damaged or missing. Its instances keep their data in the folder before-rejoin. Put that backup back, or delete ${names} to accept the loss`,
      )
    }
    const marks = newestOf(all, clusterId)
    const end = openEnd(marks)
    if (end?.backupMs !== backupMs) return undefined
    return this.#replace(end, marks, signal).then(
      () => undefined,
      (error: unknown) => error,
    )
  }

  /**
   * For the leader of a running cluster: takes back its earlier ends, and deletes the marks that decide nothing any more.
   * `replaced` of a former cluster stays, because one of its disks may return at any time.
   */
  async tidy({ clusterId, term, signal }: EndCall, formerClusters: readonly string[]): Promise<void> {
    const all = (await this.#list()).filter((mark) => mark.clusterId !== clusterId || mark.term < term)
    const own = newestOf(all, clusterId)
    if (own.length > 0) await this.#add('resumed', own[0]!, own, signal)
    for (const id of [clusterId, ...formerClusters]) {
      const newest = newestOf(all, id)
      const kept = find(newest, id === clusterId ? 'resumed' : 'replaced')
      const isSpent = (mark: Mark): boolean =>
        mark.clusterId === id &&
        (kept === undefined ? !newest.includes(mark) : mark.kind !== kept.kind || mark.term < kept.term)
      for (const { name } of all.filter(isSpent)) {
        signal.throwIfAborted()
        await this.#place.remove(name)
      }
    }
  }

  /** Empty instances claim an end without reading its backup, so the last voter may have the only intact copy. */
  async #giveWay(end: End, marks: readonly Mark[], signal: AbortSignal): Promise<false> {
    if (end.backupMs !== NO_BACKUP && find(marks, 'replaced') === undefined)
      await this.#place.verify(end.clusterId, end.backupMs, signal)
    await this.#add('replaced', end, marks, signal)
    return false
  }

  async #replace(end: End, before: readonly Mark[], signal: AbortSignal): Promise<boolean> {
    await this.#add('claimed', end, before, signal)
    const after = newestOf(await this.#list(), end.clusterId)
    if (openEnd(after)?.term !== end.term) return false
    await this.#add('replaced', end, after, signal)
    return true
  }

  async #add(kind: Kind, end: End, present: readonly Mark[], signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    if (find(present, kind) !== undefined) return
    const parts = [end.clusterId, end.term, end.backupMs, this.#place.uniqueId(), kind]
    await this.#place.write(`concord_end_${parts.join('.')}`, signal)
  }

  /** Includes later ends, which an old copy of the last voter's disk does not know. */
  async #marksOf({ clusterId, term }: Omit<End, 'backupMs'>): Promise<Mark[]> {
    return (await this.#list()).filter(
      (mark) =>
        mark.clusterId === clusterId && (mark.kind === 'replaced' ? mark.term >= term : mark.term === term),
    )
  }

  async #list(): Promise<Mark[]> {
    return (await this.#place.list()).flatMap((name) => {
      const [, clusterId, term, backupMs, kind] = NAME.exec(name) ?? []
      if (clusterId === undefined) return []
      return { name, clusterId, term: Number(term), backupMs: Number(backupMs), kind: kind as Kind }
    })
  }
}
