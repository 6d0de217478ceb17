/**
 * Runs the option `keep`, which preserves the last changes of the keys under chosen prefixes.
 *
 * A key's history normally comes from the node's change log, which holds the recent changes of all keys. So writes to
 * other keys soon displace it. With `keep`, a `Copier` for each prefix reads that log, and queues each state of a key
 * as a "version". It saves the versions in the "table" (table.ts), which consists of the plugin's own replicated keys.
 * It also saves a "cursor" there: the range of revisions in which it has copied all changes under its prefix.
 *
 * This class runs a loop that lets the copiers save, and removes old versions. One pass of the loop is a "round".
 *
 * Every member (node of the cluster) that has the option runs rounds, because the leader may lack the option. To avoid
 * doing the work twice, members save one after the other: the leader saves at once, the next member waits 500 ms, the
 * third 1 s, and so on. So all but the first usually find the work done.
 *
 * Versions could instead be saved by the replicated state machine, as part of each write. But that would slow down all
 * writes. It would also change the rules that all members apply, which would prevent the rollback of an upgrade.
 */
import { SteadyTime } from '../../../engine/helpers/ages.ts'
import { isTransient, retry } from '../../../engine/helpers/retry.ts'
import { untilBeat } from '../../../core/base/time.ts'
import {
  ConcordError,
  type Context,
  type Key,
  LogThrottle,
  OneAtATime,
  type Revision,
  sleep,
  withDeadline,
} from '../../../engine/plugin.ts'
import type { EventStreamConfig } from '../options.ts'
import { eraseCompacted, evict, removeAbandoned } from './cleanup.ts'
import { Copier, type CopierOwner } from './copier.ts'
import { KeptKey } from './kept-key.ts'
import { VersionTable } from './table.ts'

/** The least time between two rounds, which bounds the writes for a busy key. */
const PAUSE_MS = 100
/** How often an idle member checks for work, and how long it pauses after a failed round. */
const CHECK_MS = 1000
/**
 * How often a member without the option `keep` checks for work. Its only work is to clean up versions that were saved
 * earlier or by other members.
 */
const CHECK_WHILE_OFF_MS = 60_000
/** Before a round, a member waits this long for each member that saves before it. */
const DELAY_PER_MEMBER_MS = 500
/** No member waits for more than this many others. */
const MAX_MEMBERS_AHEAD = 10
/** How often a member removes the versions of keys that were deleted long ago, and of prefixes that nobody keeps. */
const CLEANUP_MS = 3_600_000
/** How long a closing node may take to save its waiting versions. */
const DRAIN_MS = 1000
/** How long `erase` retries. */
const ERASE_MS = 15_000
/** How long `concord doctor` reports that versions were lost. */
const LOSS_REPORTED_MS = 86_400_000

export class KeptVersions {
  readonly table: VersionTable
  readonly #ctx: Context
  readonly #warnings: LogThrottle
  /** Lets only one round, erasure or final save of this member write to the table at a time. */
  readonly #writes = new OneAtATime()
  /** Aborts the writes that a closing node would otherwise wait for. */
  readonly #givenUp = new AbortController()
  #copiers: readonly Copier[] = []
  /** Ends the idle wait in `#run`. */
  #wake: (() => void) | undefined
  /** The monotonic time of the last hourly cleanup, or of the start. */
  #cleanedMs: number
  readonly #steadyTime: SteadyTime
  #failure: string | undefined
  #loss: { readonly reason: string; readonly atMs: number } | undefined

  constructor(ctx: Context, { prefixes, versions }: EventStreamConfig['keep']) {
    this.table = new VersionTable(ctx, this.#givenUp.signal)
    this.#ctx = ctx
    this.#warnings = new LogThrottle(ctx.clock)
    this.#cleanedMs = ctx.clock.monotonicMs()
    this.#steadyTime = new SteadyTime(ctx.clock)
    const owner: CopierOwner = {
      wake: () => this.#wake?.(),
      lost: (reason) => this.#lost(reason),
      makeRoom: () => this.#makeRoom(),
    }
    ctx.onReady(() => {
      // Skip a prefix that a shorter one covers. With `app/` and `app/flags/`, only `app/` gets a copier.
      this.#copiers = [...new Set(prefixes)]
        .filter(
          (prefix) =>
            !prefixes.some((otherPrefix) => otherPrefix !== prefix && prefix.startsWith(otherPrefix)),
        )
        .map((prefix) => new Copier(ctx, this.table, prefix, versions, owner))
      // The loop rejects when the plugin closes, which aborts its pause.
      this.#run().catch(() => undefined)
    })
    if (prefixes.length > 0) ctx.onDrain(() => this.#drain())
  }

  /** Why this member cannot save versions now, or has lost some lately. The text does not reveal any key. */
  get trouble(): string | undefined {
    const loss = this.#loss
    const isRecent = loss !== undefined && this.#ctx.clock.monotonicMs() - loss.atMs < LOSS_REPORTED_MS
    return this.#failure ?? (isRecent ? loss.reason : undefined)
  }

  /**
   * Returns a reader for the versions of a key, or undefined if nothing has been written to the table. Use the reader
   * at once, because it is valid only until the event loop runs other work.
   */
  of(key: Key): KeptKey | undefined {
    const { table } = this
    if (!table.exists) return undefined
    // To find gaps in the history, the reader needs the ranges of revisions in which no change of the key was missed.
    // The cursors are such ranges, but are saved only now and then. So add the fresher ranges of this member's copiers.
    const cursors = table
      .prefixes()
      .flatMap((prefix) => (key.startsWith(prefix) && table.cursor(prefix)) || [])
    const copiedRanges = this.#copiers
      .filter(({ prefix }) => key.startsWith(prefix))
      .map((copier) => copier.copiedOf(key))
    return new KeptKey(table, key, [...cursors, ...copiedRanges])
  }

  /** Whether the store has kept versions, or this member may add some. */
  get isUsed(): boolean {
    return this.table.exists || this.#copiers.length > 0
  }

  /**
   * Erases the saved changes up to the revision `through`, for `db.compactHistory`. This node must have reached that
   * revision. Rejects with the store's error if a write fails for good.
   */
  async erase(through: Revision, signal: AbortSignal): Promise<void> {
    const { clock } = this.#ctx
    await retry(clock, { deadlineMs: clock.monotonicMs() + ERASE_MS, signal }, () =>
      this.#writes.run('', signal, () => eraseCompacted(this.table, through)),
    )
  }

  get #hasUnsaved(): boolean {
    return this.#copiers.some(({ hasUnsaved }) => hasUnsaved)
  }

  /** Runs rounds until the plugin closes. When all is saved, it sleeps until a copier wakes it or a check is due. */
  async #run(): Promise<never> {
    const { clock, signal } = this.#ctx
    for (let checkMs = CHECK_MS; ;) {
      if (!this.#hasUnsaved) {
        const woken = new Promise<void>((resolve) => (this.#wake = resolve))
        await withDeadline(clock, untilBeat(clock, checkMs), woken, () => undefined, {
          signal,
          keepAlive: false,
        })
      }
      try {
        if (await this.#round()) await sleep(clock, PAUSE_MS, { signal, keepAlive: false })
      } catch (error) {
        this.#failed(error)
        await sleep(clock, CHECK_MS, { signal, keepAlive: false })
      }
      if (this.#copiers.length === 0) checkMs = CHECK_WHILE_OFF_MS
    }
  }

  /** Cleans up and saves what is due, after a delay for the members ahead. Resolves with whether there was work. */
  async #round(): Promise<boolean> {
    const { clock, signal } = this.#ctx
    const { table } = this
    const due = this.#copiers.filter((copier) => copier.beginRound())
    const isCleanupDue = clock.monotonicMs() - this.#cleanedMs >= CLEANUP_MS
    // `db.compactHistory` removes versions in two steps. It first hides those up to the revision `compacted`. They are
    // then erased, and `erased` says how far that has got.
    const needsCleanup = table.exists && (isCleanupDue || table.state.erased < table.state.compacted)
    if (due.length === 0 && !needsCleanup) return false
    const membersAhead = this.#membersAhead()
    if (membersAhead > 0) await sleep(clock, membersAhead * DELAY_PER_MEMBER_MS, { signal, keepAlive: false })
    if (!this.#ctx.figures().raft.isReady) return true
    await this.#writes.run('', signal, async () => {
      // Erase the versions that `compactHistory` has only hidden. The member that took that call normally erases them
      // itself, but it may have crashed, or may not know of kept versions.
      await eraseCompacted(table)
      if (isCleanupDue) {
        await removeAbandoned(
          table,
          this.#copiers.map(({ prefix }) => prefix),
          clock.wallMs(),
          this.#steadyTime.elapsedMs(),
        )
        await this.#makeRoom()
        this.#cleanedMs = clock.monotonicMs()
      }
      for (const copier of due) await copier.save()
    })
    this.#failure = undefined
    return true
  }

  /**
   * Returns how many members save before this one. The leader is first. If the store runs on PostgreSQL, the first
   * process in the list of members is first.
   */
  #membersAhead(): number {
    const { members } = this.#ctx.figures()
    const ordered = members.toSorted((a, b) => Number(b.isLeader) - Number(a.isLeader))
    return Math.min(
      ordered.findIndex(({ isSelf }) => isSelf),
      MAX_MEMBERS_AHEAD,
    )
  }

  /** Evicts versions if the table exceeds its memory limit, and reports that as a loss. */
  async #makeRoom(): Promise<void> {
    if (this.table.state.bytes <= this.table.maxBytes) return
    await evict(this.table)
    this.#lost('versions were evicted, because they filled their share of the memory quota')
  }

  /**
   * Saves the waiting versions before the node closes. What is not saved in time is left to another member, or to the
   * next start.
   */
  async #drain(): Promise<void> {
    const { clock, signal } = this.#ctx
    const saving = this.#writes.run('', signal, async () => {
      if (!this.#ctx.figures().raft.isReady) return
      // Save what each copier had set aside for an unfinished round, and then what it has read since. Even without new
      // versions, the cursor may need saving, because the next start continues to read from its end. If that position
      // were old, the change log might have dropped it by then, and the history would show a gap.
      for (const copier of this.#copiers) {
        await copier.save()
        if (copier.beginRound()) await copier.save()
      }
    })
    await withDeadline(clock, DRAIN_MS, saving, () => this.#givenUp.abort(), { keepAlive: true }).catch(
      (error: unknown) => this.#failed(error),
    )
  }

  #lost(reason: string): void {
    this.#loss = { reason, atMs: this.#ctx.clock.monotonicMs() }
    if (this.#warnings.add() > 0) this.#ctx.log.warn(`keep: ${reason}`)
  }

  /** Records and logs an error of saving, unless the error is temporary or the node is closing. */
  #failed(err: unknown): void {
    const code = ConcordError.is(err) ? err.code : 'INTERNAL'
    if (this.#ctx.signal.aborted || this.#givenUp.signal.aborted || code === 'STOPPED' || isTransient(err))
      return
    this.#failure = `versions cannot be saved (${code})`
    if (this.#warnings.add() > 0) this.#ctx.log.warn({ err }, `keep: ${this.#failure}; trying again`)
  }
}
