/**
 * Answers a node's questions about which data to go on with: its own disk, a backup, or an empty state. The answers
 * come from the files at the backup destination, which outlive the nodes.
 *
 * When a whole cluster stops in an orderly way, the last voting member to close (the "last voter") stores a last
 * backup. That stop is called an end. Afterwards, either the last voter returns and resumes the cluster, or other nodes
 * claim the end: they create ("found") a new cluster, which restores the last backup. The two must not both succeed. So
 * each step is announced in a small file, called a mark: `ended`, then `resumed`, or `claimed` and `replaced`.
 *
 * The rules are in `decide`, which is a pure function. The keeper does the I/O for it. It reads the files (the
 * "evidence") and calls `decide`. If `decide` asks for a mark to be written or for a backup to be verified, the keeper
 * does that and begins again, until it gets an answer.
 */
import type { DiskCall, DiskVerdict, EndCall, EndKeeper } from '../../../engine/plugin.ts'
import {
  type Answer,
  type Asker,
  type Backup,
  type Damaged,
  type Disk,
  type Evidence,
  type Reached,
  decide,
  historyOf,
} from './decide.ts'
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
   * When the last backup that this node has stored was started. The mark `ended` identifies the backup by this time.
   */
  #backupMs = NO_BACKUP

  constructor(parts: KeeperParts) {
    this.#parts = parts
  }

  /** Notes that this node has stored a last backup. Two attempts may finish in any order, so the later time is kept. */
  saved(backupMs: number): void {
    this.#backupMs = Math.max(this.#backupMs, backupMs)
  }

  /** Records the end of the cluster. It is called on the last voter. */
  mark({ clusterId, term, signal }: EndCall): Promise<void> {
    return this.#parts.mark({ kind: 'ended', clusterId, term, backupMs: this.#backupMs }, signal)
  }

  /**
   * Tells whether the data on this node's disk is still current. `behind` means that the disk lacks writes of its own
   * cluster. `ended` tells the node to give up the disk, and `outdated` tells it to wait. Rejects if a backup that may
   * have later writes cannot be read.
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
   * For a node that has had no leader for a while. Resolves with true if the node should give up its disk for a new
   * cluster. Rejects if the node has to wait.
   */
  async claim(call: Parameters<EndKeeper['claim']>[0]): Promise<boolean> {
    const asker = (): Asker => ({ role: 'claimant', disk: this.#disk(call), mayClaim: call.mayClaim })
    return (await this.#askOrThrow(asker, call.signal)).action === 'startEmpty'
  }

  /**
   * For a node without data that is about to found a cluster. Claims the end of the former cluster, if there is one. If
   * that cluster has already resumed, returns the name of its mark `resumed`, and the node then waits for it.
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

  /** Returns the highest revision of this cluster name. A cluster that starts empty on request begins above it. */
  async highest(signal: AbortSignal): Promise<Reached | undefined> {
    const { clusterName } = this.#parts
    return historyOf(await this.#parts.read(signal, clusterName), clusterName).highest
  }

  /**
   * Called when a new cluster has found `backup` intact, and is about to restore it. If it is the last backup of an end
   * that was not taken back, this completes the claim with the mark `replaced`.
   */
  async succeed(backup: Backup, signal: AbortSignal): Promise<void> {
    await this.#ask(() => ({ role: 'successor', backup }), signal)
  }

  /**
   * Cleans up the marks. The leader of a running cluster calls it. If the cluster has ended in an earlier election
   * term, this takes that end back with the mark `resumed`. Then it deletes the marks that decide nothing any more.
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
   * Deletes the records of other clusters of this name that this cluster's own record makes unnecessary. A record is a
   * small file that says that a cluster was founded, and at which revision. The leader of a running cluster calls this.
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
   * @param asker says who asks, and describes the node's disk. It is called again after each listing, because the node
   *   may have applied its log in the meantime, and so have learned which clusters its data comes from.
   */
  async #ask(asker: () => Asker, signal: AbortSignal, damaged = new Map<string, Damaged>()): Promise<Answer> {
    const parts = this.#parts
    const written: Mark[] = []
    const verified = new Map<string, string | null>()
    for (;;) {
      // A new cluster that picks its first state reads all backups. For the other questions, the newest are enough.
      const evidence = await parts.read(signal, asker().role === 'founder' ? undefined : parts.clusterName)
      for (const one of evidence.damaged) damaged.set(one.name, one)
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
