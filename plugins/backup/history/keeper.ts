/**
 * Tells a node which data to go on with: its own disk, a backup, or an empty state. founding.ts passes on the
 * questions. The answers come from the files at the backup destination (the "evidence"), which outlive the nodes.
 *
 * The question arises because a cluster can be replaced. When all of its nodes are gone, nodes with empty disks create
 * ("found") a new cluster, which has the same name but a new id, and restores a backup. A node of the former cluster
 * may still return with its disk, and must then not serve outdated data. If each of the two clusters has writes that
 * the other lacks (a "fork"), an operator has to choose between them.
 *
 * An orderly stop of a whole cluster is called an "end". The last voting member to close (the "last voter") stores a
 * "last backup". It then writes the "mark" `ended`, a small file at the destination. After that, two things can happen,
 * and they must not both succeed:
 * - The last voter returns and resumes the cluster. It writes the mark `resumed`, which cancels the end.
 * - Other nodes "claim" the end, in order to found a new cluster from the last backup. They write the mark `claimed`,
 *   and then `replaced` once the claim has won.
 *
 * Each side writes its mark and then looks for the other's, so at least one sees the other.
 *
 * The rules are in `decide`, which is a pure function. The keeper reads the evidence and calls `decide`. If `decide`
 * asks for a mark to be written or for a backup to be verified, the keeper does that and begins again, until it gets an
 * answer.
 */
import type { DiskCall, DiskVerdict, EndCall, EndKeeper } from '../../../engine/plugin.ts'
import { decide } from './decide.ts'
import { historyOf } from './history.ts'
import type { Answer, Asker, Backup, Damaged, Disk, Evidence, Reached } from './questions.ts'
import { spentRecords } from './deletable.ts'
import { type Mark, NO_BACKUP, includes, newestOf, spentMarks } from './marks.ts'

export interface KeeperParts {
  readonly clusterName: string | undefined
  /**
   * Reads the evidence. The result must reflect every write that has completed on any node. If `recentOf` is a cluster
   * name, old backups may be left out: see `EvidencePlace.read`.
   */
  read(signal: AbortSignal, recentOf?: string): Promise<Evidence>
  mark(mark: Mark, signal: AbortSignal): Promise<void>
  remove(name: string): Promise<void>
  /** Why the backup could not be restored; null if it could. Reads the whole file. */
  problemWith(backup: Backup): Promise<string | null>
  /** Which former clusters this node's data comes from, and through which of their backups. */
  descent(): Pick<Disk, 'formerClusters' | 'ancestry'>
}

export class Keeper implements EndKeeper {
  readonly #parts: KeeperParts
  /**
   * The `createdMs` of the last backup, once this node has stored one. The mark `ended` identifies the backup by this
   * time.
   */
  #backupMs = NO_BACKUP

  constructor(parts: KeeperParts) {
    this.#parts = parts
  }

  /**
   * Notes that this node has stored a last backup. If two attempts both store one, the later `backupMs` is kept,
   * whichever attempt finishes first.
   */
  saved(backupMs: number): void {
    this.#backupMs = Math.max(this.#backupMs, backupMs)
  }

  /** Records the end of the cluster. It is called on the last voter. */
  mark({ clusterId, term, signal }: EndCall): Promise<void> {
    return this.#parts.mark({ kind: 'ended', clusterId, term, backupMs: this.#backupMs }, signal)
  }

  /**
   * Tells whether the data on this node's disk is still current. The verdicts are:
   * - `current`: the node can go on with its data.
   * - `behind`: a backup of the node's own cluster has writes that the disk lacks, so another member has to lead.
   * - `ended`: a new cluster has replaced this one, so the node gives up its data.
   * - `outdated`: the node has to wait, for example because of a fork.
   *
   * Rejects if a backup that may have later writes cannot be read.
   */
  async judge(call: DiskCall): Promise<DiskVerdict> {
    const answer = await this.#ask(() => ({ role: 'member', disk: this.#disk(call) }), call.signal)
    if (answer.action === 'continue')
      return { data: answer.isBehind === true ? 'behind' : 'current', highest: answer.highest }
    if (answer.action !== 'wait') return { data: 'ended' }
    if (answer.isUnknown === true) throw new Error(answer.reason)
    return { data: 'outdated', reason: answer.reason }
  }

  /** Tells a last voter that has returned whether it may continue its cluster. Rejects if the node has to wait. */
  async resume(call: DiskCall): Promise<boolean> {
    const answer = await this.#askOrThrow(() => ({ role: 'lastVoter', disk: this.#disk(call) }), call.signal)
    return answer.action === 'continue'
  }

  /**
   * Tells a node that has had no leader for a while whether to give up its data in favor of a new cluster. Rejects if
   * the node has to wait.
   */
  async claim(call: Parameters<EndKeeper['claim']>[0]): Promise<boolean> {
    const asker = (): Asker => ({ role: 'claimant', disk: this.#disk(call), mayClaim: call.mayClaim })
    return (await this.#askOrThrow(asker, call.signal)).action === 'giveUpDisk'
  }

  /**
   * Called on a node without data that is about to found a cluster. Claims the end of the former cluster, if there is
   * one, so that its last voter cannot resume it beside the new cluster.
   *
   * @returns undefined, unless the former cluster has already resumed. In that case it returns the file name of the
   *   mark `resumed`, and the node waits for that cluster.
   */
  async beforeFounding(signal: AbortSignal): Promise<string | undefined> {
    const answer = await this.#ask(() => ({ role: 'candidate' }), signal)
    return answer.action === 'wait' ? answer.reason : undefined
  }

  /**
   * Tells the leader of a new cluster which backup to restore, or to start empty. If the cluster has to wait, it
   * rejects with the reason.
   *
   * @param damaged the backups that the caller has tried and found damaged, by name. This method adds the backups whose
   *   header is damaged.
   */
  firstState(damaged: Map<string, Damaged>, signal: AbortSignal): Promise<Answer> {
    return this.#askOrThrow(() => ({ role: 'founder' }), signal, damaged)
  }

  /**
   * Returns the highest revision (the store's change counter) that the evidence shows for any cluster of this name. If
   * a new cluster is told to start empty instead of restoring a backup, it counts on from above that revision.
   */
  async highest(signal: AbortSignal): Promise<Reached | undefined> {
    const { clusterName } = this.#parts
    return historyOf(await this.#parts.read(signal, clusterName), clusterName).highest
  }

  /**
   * Completes a claim by writing the mark `replaced`. It is called when a new cluster has verified `backup`, and is
   * about to restore it. It writes nothing unless `backup` is the last backup of a cluster that has ended and not
   * resumed.
   */
  async succeed(backup: Backup, signal: AbortSignal): Promise<void> {
    await this.#ask(() => ({ role: 'successor', backup }), signal)
  }

  /**
   * Deletes the marks that no longer affect any decision. The leader of a running cluster calls it.
   *
   * The marks may show that this very cluster ended in an earlier Raft term. Since it is running again, that end is
   * first cancelled with the mark `resumed`, unless that mark exists already.
   */
  async tidy({ clusterId, term, signal }: EndCall): Promise<void> {
    const parts = this.#parts
    const all = (await parts.read(signal, parts.clusterName)).marks.filter(
      (mark) => mark.clusterId !== clusterId || mark.term < term,
    )
    const [last] = newestOf(all, clusterId)
    if (last !== undefined) await this.#add({ ...last, kind: 'resumed' }, all, signal)
    for (const { name } of spentMarks(all, clusterId, parts.descent().formerClusters ?? [])) {
      signal.throwIfAborted()
      await parts.remove(name)
    }
  }

  /**
   * Deletes outdated "records". A record is a small file that says that a cluster was founded, and at which revision.
   * The record of another cluster of this name is outdated once this cluster's record has an equal or higher
   * revision (`spentRecords` has the exact rule). The leader of a running cluster calls this method.
   */
  async removeRecords({ clusterId, signal }: Omit<EndCall, 'term'>): Promise<void> {
    for (const { name } of spentRecords(await this.#parts.read(signal), clusterId)) {
      signal.throwIfAborted()
      await this.#parts.remove(name)
    }
  }

  #disk({ clusterId, term, clusterTime, wallTime }: DiskCall): Disk {
    return { ...this.#parts.descent(), cluster: clusterId, term, clusterTime, wallTime }
  }

  async #askOrThrow(
    asker: () => Asker,
    signal: AbortSignal,
    damaged?: Map<string, Damaged>,
  ): Promise<Answer> {
    const answer = await this.#ask(asker, signal, damaged)
    if (answer.action === 'wait') throw new Error(answer.reason)
    return answer
  }

  /**
   * Calls `decide` and carries out the steps that it asks for, until it returns an answer.
   *
   * @param asker returns the role of the asking node, and a description of its disk. It is a function because the
   *   description can change while the evidence is read: the node may apply more of its Raft log, and so learn which
   *   clusters its data comes from.
   */
  async #ask(asker: () => Asker, signal: AbortSignal, damaged = new Map<string, Damaged>()): Promise<Answer> {
    const parts = this.#parts
    const written: Mark[] = []
    const verified = new Map<string, string | null>()
    for (;;) {
      // The `founder`, a new cluster that picks a backup to restore, reads the headers of all backups. For the other
      // roles, those of the newest backups are enough.
      const evidence = await parts.read(signal, asker().role === 'founder' ? undefined : parts.clusterName)
      for (const backup of evidence.damaged) damaged.set(backup.name, backup)
      const question = { ...asker(), clusterName: parts.clusterName, written, verified }
      const decision = decide({ ...evidence, damaged: [...damaged.values()] }, question)
      if (decision.action === 'verify')
        verified.set(decision.backup.name, await parts.problemWith(decision.backup))
      else if (decision.action === 'mark') {
        await this.#add(decision.mark, evidence.marks, signal)
        written.push(decision.mark)
      } else return decision
    }
  }

  async #add(mark: Mark, present: readonly Mark[], signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    if (!includes(present, mark)) await this.#parts.mark(mark, signal)
  }
}
