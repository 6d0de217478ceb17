/**
 * The keeper: tells a node from the backups which state is current, and whether its cluster has ended. It reads the evidence for
 * `decide`, and takes the steps until there is an answer.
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
  spentRecords,
} from './decide.ts'
import { type Mark, NO_BACKUP, includes, newestOf, spentMarks } from './marks.ts'

export interface KeeperParts {
  readonly clusterName: string | undefined
  /** Shows each file whose write has resolved on any instance. See `EvidencePlace.read`. */
  read(signal: AbortSignal, recentOf?: string): Promise<Evidence>
  mark(mark: Mark, signal: AbortSignal): Promise<void>
  remove(name: string): Promise<void>
  /** Why the backup could not be restored; null if it could. Reads the whole file. */
  problemWith(backup: Backup): Promise<string | null>
  /** What this node's state says of where it comes from. */
  descent(): Pick<Disk, 'formerClusters' | 'ancestry'>
}

export class Keeper implements EndKeeper {
  readonly #parts: KeeperParts
  #backupMs = NO_BACKUP

  constructor(parts: KeeperParts) {
    this.#parts = parts
  }

  /** This node has stored its last backup. Two attempts may end in any order. */
  saved(backupMs: number): void {
    this.#backupMs = Math.max(this.#backupMs, backupMs)
  }

  mark({ clusterId, term, signal }: EndCall): Promise<void> {
    return this.#parts.mark({ kind: 'ended', clusterId, term, backupMs: this.#backupMs }, signal)
  }

  async judge(call: DiskCall): Promise<DiskVerdict> {
    const answer = await this.#ask(() => ({ role: 'member', disk: this.#disk(call) }), call.signal)
    if (answer.action === 'continue')
      return { data: answer.isBehind === true ? 'behind' : 'current', highest: answer.highest }
    if (answer.action !== 'wait') return { data: 'ended' }
    if (answer.isUnknown === true) throw new Error(answer.reason)
    return { data: 'outdated', reason: answer.reason }
  }

  async resume(call: DiskCall): Promise<boolean> {
    const answer = await this.#askOrThrow(() => ({ role: 'lastVoter', disk: this.#disk(call) }), call.signal)
    return answer.action === 'continue'
  }

  async claim(call: Parameters<EndKeeper['claim']>[0]): Promise<boolean> {
    const asker = (): Asker => ({ role: 'claimant', disk: this.#disk(call), mayClaim: call.mayClaim })
    return (await this.#askOrThrow(asker, call.signal)).action === 'startEmpty'
  }

  async beforeFounding(signal: AbortSignal): Promise<string | undefined> {
    const answer = await this.#ask(() => ({ role: 'candidate' }), signal)
    return answer.action === 'wait' ? answer.reason : undefined
  }

  /**
   * What a new cluster begins with. Rejects with the reason for which it waits.
   *
   * @param damaged the backups that it has tried, and found damaged. Those with a damaged header are added.
   */
  firstState(damaged: Map<string, Damaged>, signal: AbortSignal): Promise<Answer> {
    return this.#askOrThrow(() => ({ role: 'founder' }), signal, damaged)
  }

  /** Returns the highest revision of this cluster name. A cluster that starts empty on request begins above it. */
  async highest(signal: AbortSignal): Promise<Reached | undefined> {
    const { clusterName } = this.#parts
    return historyOf(await this.#parts.read(signal, clusterName), clusterName).highest
  }

  /** Completes the claim of the end that this intact backup belongs to, if any. */
  async succeed(backup: Backup, signal: AbortSignal): Promise<void> {
    await this.#ask(() => ({ role: 'successor', backup }), signal)
  }

  /** For the leader of a running cluster: takes back its earlier ends, and deletes the marks that decide nothing any more. */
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

  /** Deletes the records of foundings that this cluster's own supersedes. The leader of a running cluster calls it. */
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

  /** @param asker is called after each listing: meanwhile the node may have applied its log, which tells its descent. */
  async #ask(asker: () => Asker, signal: AbortSignal, damaged = new Map<string, Damaged>()): Promise<Answer> {
    const parts = this.#parts
    const written: Mark[] = []
    const verified = new Map<string, string | null>()
    for (;;) {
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
