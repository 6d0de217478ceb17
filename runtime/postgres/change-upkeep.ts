/**
 * Two background jobs on the table of stored changes (stored-changes.ts), which shared-snapshots.ts starts.
 *
 * The "change log" is a process's history of changes, from which watches resume. A process that has loaded a snapshot
 * lacks the older part of it, the "gap". So the writer of a snapshot also stores its changes in the table.
 *
 * Each job has its own pause after a failure, so that one that keeps failing does not hold up the other.
 */
import { ConcordError } from '../../core/errors.ts'
import type { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import type { PostgresNode } from './node.ts'
import type { StoredChanges } from './stored-changes.ts'

const RETRY_MS = { fill: 1000, erasure: 5000 }

export type UpkeepNode = Pick<PostgresNode, 'ports' | 'nowMs' | 'position' | 'commandRefusal'>

export class ChangeUpkeep {
  readonly #node: UpkeepNode
  readonly #changes: StoredChanges
  readonly #logger: Log
  #isFilling = false
  #fillNotBeforeMs = -Infinity
  #eraseNotBeforeMs = -Infinity
  #lastErasure = { throughRevision: 0, epoch: 0 }

  constructor(node: UpkeepNode, changes: StoredChanges, logger: Log) {
    this.#node = node
    this.#changes = changes
    this.#logger = logger
  }

  /** Starts to fetch the changes of the gap, if a reader such as a watch waits for them. */
  fillGapIfAwaited(): void {
    const { changeLog } = this.#node.ports
    if (changeLog?.awaitedGap === undefined) return
    if (!this.#isFilling && this.#node.nowMs() >= this.#fillNotBeforeMs) void this.#fillGap(changeLog)
  }

  async #fillGap(changeLog: NodeChangeLog): Promise<void> {
    this.#isFilling = true
    try {
      await this.#changes.fill(changeLog, this.#node.position)
    } catch (err) {
      this.#fillNotBeforeMs = this.#node.nowMs() + RETRY_MS.fill
      if (!ConcordError.is(err) || err.code !== 'CORRUPTED') return
      this.#logger.warn({ err }, 'watches cannot resume before the snapshot')
      changeLog.giveUpGap()
    } finally {
      this.#isFilling = false
    }
  }

  get isErasureDue(): boolean {
    // A new epoch may mean a failover, which can undo an erasure.
    const { throughRevision, epoch } = this.#lastErasure
    const erasedRevision = epoch === this.#node.position.epoch ? throughRevision : 0
    return this.#compactedRevision > erasedRevision && this.#node.nowMs() >= this.#eraseNotBeforeMs
  }

  /**
   * Deletes from the table the changes that `compactHistory` has erased from the change log. Every process does this,
   * because it may just have stored some of these changes with a snapshot of its own. Never rejects.
   */
  async erase(): Promise<void> {
    const throughRevision = this.#compactedRevision
    const { position } = this.#node
    try {
      await this.#changes.erase(throughRevision, position)
      this.#lastErasure = { throughRevision, epoch: position.epoch }
    } catch (err) {
      if (this.#node.commandRefusal === undefined)
        this.#logger.warn({ err }, 'cannot delete the compacted changes from their table; it is tried again')
      this.#eraseNotBeforeMs = this.#node.nowMs() + RETRY_MS.erasure
    }
  }

  get #compactedRevision(): number {
    return this.#node.ports.changeLog?.compaction.erasedThrough ?? 0
  }
}
