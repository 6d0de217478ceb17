/**
 * The option `keep`: the last changes of some keys are copied into the replicated state, where other traffic cannot displace them.
 * This class decides when a member copies and cleans up. Every member with the option does, since the leader may lack it; they
 * take turns, so all but the first usually find the work done.
 *
 * A slice could copy within the write itself, but it would slow down all writes, and its new version would prevent a rollback.
 */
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
const CHECK_MS = 1000
/** Time between two checks on a member without the option. It only looks for versions that other members, or earlier starts, have left. */
const CHECK_WHILE_OFF_MS = 60_000
const TURN_MS = 500
const MAX_TURNS = 10
const CLEANUP_MS = 3_600_000
const DRAIN_MS = 1000
const ERASE_MS = 15_000
/** How long `doctor` reports that versions were lost. */
const LOSS_REPORTED_MS = 86_400_000

export class KeptVersions {
  readonly table: VersionTable
  readonly #ctx: Context
  readonly #warnings: LogThrottle
  readonly #writes = new OneAtATime()
  /** Aborts the writes that a closing node would otherwise wait for. */
  readonly #givenUp = new AbortController()
  #copiers: readonly Copier[] = []
  #wake: (() => void) | undefined
  #cleanedMs: number
  #failure: string | undefined
  #loss: { readonly reason: string; readonly atMs: number } | undefined

  constructor(ctx: Context, { prefixes, versions }: EventStreamConfig['keep']) {
    this.table = new VersionTable(ctx, this.#givenUp.signal)
    this.#ctx = ctx
    this.#warnings = new LogThrottle(ctx.clock)
    this.#cleanedMs = ctx.clock.monotonicMs()
    const owner: CopierOwner = {
      wake: () => this.#wake?.(),
      lost: (reason) => this.#lost(reason),
      makeRoom: () => this.#makeRoom(),
    }
    ctx.onReady(() => {
      this.#copiers = [...new Set(prefixes)]
        .filter((prefix) => !prefixes.some((other) => other !== prefix && prefix.startsWith(other)))
        .map((prefix) => new Copier(ctx, this.table, prefix, versions, owner))
      // The loop rejects when the plugin closes, which aborts its pause.
      this.#run().catch(() => undefined)
    })
    if (prefixes.length > 0) ctx.onDrain(() => this.#drain())
  }

  /** Why this member cannot save versions now, or has lost some lately. Names no key. */
  get trouble(): string | undefined {
    const loss = this.#loss
    const isRecent = loss !== undefined && this.#ctx.clock.monotonicMs() - loss.atMs < LOSS_REPORTED_MS
    return this.#failure ?? (isRecent ? loss.reason : undefined)
  }

  /** Returns the versions of a key, which are valid in this turn of the event loop; undefined if the store keeps none. */
  of(key: Key): KeptKey | undefined {
    const { table } = this
    if (!table.exists) return undefined
    const cursors = table
      .prefixes()
      .flatMap((prefix) => (key.startsWith(prefix) && table.cursor(prefix)) || [])
    const own = this.#copiers.filter(({ prefix }) => key.startsWith(prefix)).map((one) => one.copiedOf(key))
    return new KeptKey(table, key, [...cursors, ...own])
  }

  /** Whether the store has kept versions, or this member may add some. */
  get isUsed(): boolean {
    return this.table.exists || this.#copiers.length > 0
  }

  /** Erases the changes up to a revision that this node has reached. Rejects like a write. */
  async erase(through: Revision, signal: AbortSignal): Promise<void> {
    const { clock } = this.#ctx
    await retry(clock, { deadlineMs: clock.monotonicMs() + ERASE_MS, signal }, () =>
      this.#writes.run('', signal, () => eraseCompacted(this.table, through)),
    )
  }

  get #hasUnsaved(): boolean {
    return this.#copiers.some(({ hasUnsaved }) => hasUnsaved)
  }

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

  /** Cleans up and saves what is due, when it is this member's turn. Resolves with whether there was work. */
  async #round(): Promise<boolean> {
    const { clock, signal } = this.#ctx
    const { table } = this
    const due = this.#copiers.filter((copier) => copier.beginRound())
    const isCleanupDue = clock.monotonicMs() - this.#cleanedMs >= CLEANUP_MS
    const needsCleanup = table.exists && (isCleanupDue || table.state.erased < table.state.compacted)
    if (due.length === 0 && !needsCleanup) return false
    const turn = this.#turn()
    if (turn > 0) await sleep(clock, turn * TURN_MS, { signal, keepAlive: false })
    if (!this.#ctx.figures().raft.isReady) return true
    await this.#writes.run('', signal, async () => {
      // The member that took the call of `compactHistory` may have crashed, or may not know of kept versions.
      await eraseCompacted(table)
      if (isCleanupDue) {
        await removeAbandoned(
          table,
          this.#copiers.map(({ prefix }) => prefix),
          clock.wallMs(),
        )
        await this.#makeRoom()
        this.#cleanedMs = clock.monotonicMs()
      }
      for (const copier of due) await copier.save()
    })
    this.#failure = undefined
    return true
  }

  /** Returns this member's place in the order of copying: 0 for the leader, or on PostgreSQL for the first process. */
  #turn(): number {
    const { members } = this.#ctx.figures()
    const ordered = members.toSorted((a, b) => Number(b.isLeader) - Number(a.isLeader))
    return Math.min(
      ordered.findIndex(({ isSelf }) => isSelf),
      MAX_TURNS,
    )
  }

  async #makeRoom(): Promise<void> {
    if (this.table.state.bytes <= this.table.maxBytes) return
    await evict(this.table)
    this.#lost('versions were evicted, because they filled their share of the memory quota')
  }

  /** Saves the waiting versions before the node closes. What is not saved in time is left to another member, or to the next start. */
  async #drain(): Promise<void> {
    const { clock, signal } = this.#ctx
    const saving = this.#writes.run('', signal, async () => {
      if (!this.#ctx.figures().raft.isReady) return
      // A copier without versions saves its cursor, too: if the log has dropped that position, the next start may have to assume a gap.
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

  #failed(err: unknown): void {
    const code = ConcordError.is(err) ? err.code : 'INTERNAL'
    if (this.#ctx.signal.aborted || this.#givenUp.signal.aborted || code === 'STOPPED' || isTransient(err))
      return
    this.#failure = `versions cannot be saved (${code})`
    if (this.#warnings.add() > 0) this.#ctx.log.warn({ err }, `keep: ${this.#failure}; trying again`)
  }
}
