/** The audit log of one node, on which the operations of `db.audit` work. */
import { stat } from 'node:fs/promises'
import { OneAtATime } from '../../core/base/one-at-a-time.ts'
import { toJson, type ConcordError, type Context, type TelemetryEvents } from '../../core/plugin.ts'
import { Anchors } from './chain/anchors.ts'
import type { Head } from './chain/chain.ts'
import { Digest } from './chain/digest.ts'
import { KeyRecord } from './chain/key-record.ts'
import { Succession } from './chain/succession.ts'
import { verify } from './chain/verify.ts'
import { FailureFlag } from './failure-flag.ts'
import { listFiles } from './files.ts'
import { FormerMembers } from './former-members.ts'
import { MemberReports } from './member-reports.ts'
import type { AuditEntry, AuditFilter, AuditReport, AuditStats, ManualEntry } from './methods.ts'
import type { AuditConfig } from './options.ts'
import { exported, newestFirst } from './reader/read-log.ts'
import { invalidField } from './reader/selection.ts'
import { Recorder } from './recorder.ts'
import { RefusedRequests } from './refused-requests.ts'
import { storeUseOf } from './store-use.ts'
import { jsonOf } from './text.ts'
import { OWN, type Extra, type Kind } from './writer/batch.ts'
import type { DirectoryGuard } from './writer/directory-guard.ts'
import { LogQueue } from './writer/log-queue.ts'
import { Losses } from './writer/losses.ts'

/** Interval at which expired files are removed, in milliseconds. */
const CLEANUP_MS = 3_600_000
/** With `sync: 'interval'`, maximum time until an entry is synced to disk, in milliseconds. */
const SYNC_MS = 1000

export class AuditLog {
  readonly #ctx: Context
  readonly #config: AuditConfig
  readonly #catchUp: () => void
  readonly dir: string
  readonly #guard: DirectoryGuard | undefined
  readonly #queue: LogQueue
  readonly #losses: Losses
  readonly recorder: Recorder
  readonly refusedRequests: RefusedRequests
  /** Counted apart, so that a flood of them does not displace the entries of refused requests. */
  readonly refusedLimits: RefusedRequests
  /** Each reads the whole log. */
  readonly #verifications = new OneAtATime()
  readonly #anchors: Anchors
  readonly #keys: KeyRecord
  readonly #members: MemberReports
  readonly #succession: Succession
  readonly formerMembers: FormerMembers
  #isReady = false
  #cleanupTimer: unknown

  /**
   * @param guard holds the lock of `dir`; undefined on a simulated node.
   * @param catchUp see `RecorderOptions`.
   */
  constructor(
    ctx: Context,
    config: AuditConfig,
    dir: string,
    guard: DirectoryGuard | undefined,
    catchUp: () => void,
  ) {
    const { clock, log, node } = ctx
    this.#ctx = ctx
    this.#config = config
    this.#catchUp = catchUp
    this.dir = dir
    this.#guard = guard
    const sync = ({ answers: 'always', interval: SYNC_MS, never: 0 } as const)[config.sync]
    const { rotateBytes, retentionDays, plainKeys, key, deadlineMs, queueBytes: limitBytes } = config
    // A node in memory is a new incarnation at each start, which must not excuse the loss of a log in a directory of its own.
    const hasOwnLog = node.storage === 'file' || (node.storage === 'memory' && config.dir === undefined)
    const incarnation = hasOwnLog ? node.incarnation : undefined
    const start = {
      dir,
      lock: guard?.state,
      node: node.id,
      incarnation,
      rotateBytes,
      retentionDays,
      maxBytes: config.maxBytes,
      plainKeys,
      key,
      sync,
      nowMs: clock.wallMs(),
    }
    this.#queue = new LogQueue({
      start,
      isSimulated: node.isSimulated,
      guard,
      limitBytes,
      deadlineMs,
      clock,
      log,
      storeUse: storeUseOf(ctx),
      onWarning: () => {
        const space = ctx.telemetry.event('audit.space')
        if (space.isWanted) space.emit({ isLow: this.#queue.warning !== undefined })
      },
      onChange: () => {
        if (!this.#isReady) return
        this.#emitBlocked()
        // Do not wait for the next call to record the losses: there may be none.
        if (this.#queue.failure === undefined) this.recorder.recordLosses()
        void this.#members.report()
      },
      onLost: (count) => {
        this.#losses.add(count)
        // After the writer's answer, which may report that the log cannot be written.
        clock.soon(() => {
          if (this.#isReady && this.#queue.failure === undefined) this.recorder.recordLosses()
        })
      },
    })
    const flag = new FailureFlag(ctx, (run) => {
      log.error(
        run,
        'the node ended while its audit log could not be written: entries since then may be missing',
      )
      this.recorder.add({ ...OWN, operation: 'audit.lost' }, undefined, { metadata: jsonOf(run) })
      return this.#untilSynced()
    })
    const record = (operation: string, facts: object): Promise<void> => {
      this.recorder.add({ ...OWN, operation }, undefined, { metadata: jsonOf(facts) })
      return this.#untilSynced()
    }
    this.#succession = new Succession(ctx, {
      dir,
      incarnation,
      written: () => this.#untilWritten(),
      record: (previous) => record('audit.chain', { incarnation, previous }),
    })
    this.formerMembers = new FormerMembers(ctx, (forgotten) => record('audit.forgotten', forgotten))
    this.#keys = new KeyRecord(ctx, new Digest(key).keyId)
    this.#members = new MemberReports(
      ctx,
      () => this.#queue.failure,
      async (failure) => {
        await flag.set(failure)
        await this.#succession.dropPredecessor()
        await this.#keys.keep(this.#queue.end.head.seq)
      },
    )
    this.#losses = new Losses(ctx)
    this.recorder = new Recorder({
      queue: this.#queue,
      losses: this.#losses,
      reads: config.reads,
      messages: config.messages,
      clock,
      trace: () => ctx.telemetry.tracer?.logFields(),
      catchUp,
    })
    this.refusedRequests = new RefusedRequests(this.recorder, clock)
    this.refusedLimits = new RefusedRequests(this.recorder, clock)
    this.#anchors = new Anchors(
      ctx,
      dir,
      config.anchorMs,
      async () => {
        await this.#untilWritten()
        return this.#queue.end
      },
      () => this.#queue.sync(),
      () => this.#succession.dropPredecessor(),
    )
  }

  /** The error with which `failClosed` refuses writes; undefined while the log can be written. */
  get refusal(): ConcordError | undefined {
    return this.#queue.failure !== undefined || this.#queue.isFull ? this.#queue.refusal() : undefined
  }

  /** For `db.status()`. */
  get report(): object {
    const { end, failure, warning } = this.#queue
    const { head, file = null } = end
    this.#catchUp()
    const { total: lost } = this.#losses
    return {
      dir: this.dir,
      file,
      head,
      lost,
      trouble: failure?.message ?? warning ?? null,
      anchored: this.#anchors.lastSeq ?? null,
      isCut: this.#anchors.isBroken,
      members: this.#members.all,
    }
  }

  /** Checks immediately whether the log can be written. The node starts even if it cannot. */
  async begin(): Promise<void> {
    await this.#queue.request({ kind: 'check' }).catch(() => undefined)
    this.#isReady = true
    this.#emitBlocked()
    void this.#members.report()
    void this.#anchors.begin()
    this.#cleanRegularly()
    this.#guard?.watch(
      () => this.#queue.end,
      () => this.#queue.check(),
    )
  }

  async close(): Promise<void> {
    this.#ctx.clock.cancel(this.#cleanupTimer)
    this.#isReady = false
    this.#guard?.stop()
    this.#anchors.stop()
    this.#members.stop()
    this.refusedRequests.flush()
    this.refusedLimits.flush()
    this.recorder.recordLosses()
    this.recorder.flush()
    await this.#queue.close()
    this.#losses.close()
  }

  /** Includes changes that the cluster makes itself, without a call. */
  membersChanged({ voters, learners }: TelemetryEvents['members.change']): void {
    const kind = { ...OWN, operation: 'audit.members' }
    this.recorder.add(kind, undefined, { metadata: jsonOf({ voters, learners }) })
  }

  /** The application has changed tokens or roles through `db.plugin('auth')`, not through a call of the store. */
  changed({ operation, target, by }: TelemetryEvents['auth.changed']): void {
    const kind = { ...OWN, operation, user: by, via: 'application', target }
    this.recorder.addTraced(kind, undefined, undefined)
  }

  /** @throws `INVALID_ARGUMENT` - see `manualEntry`. */
  log(entry: ManualEntry, actor: string | undefined): void {
    const { kind, key, extra } = manualEntry(entry, actor)
    this.recorder.addTraced(kind, key, extra)
  }

  async *query(filter: AuditFilter, limit: number): AsyncGenerator<AuditEntry> {
    await this.#untilWritten()
    yield* newestFirst(this.dir, filter, limit)
  }

  async *export(filter: AuditFilter, format: 'jsonl' | 'csv'): AsyncGenerator<string> {
    await this.#untilWritten()
    yield* exported(this.dir, filter, format)
  }

  /** @param known an earlier head, with which the log is compared in addition to its anchor. */
  verify(known?: Head): Promise<AuditReport> {
    return this.#verifications.share(JSON.stringify(known ?? null), () => this.#verify(known))
  }

  async #verify(known: Head | undefined): Promise<AuditReport> {
    // First, because it drops the key record of a predecessor.
    const anchor = await this.#anchors.newest()
    const keyUses = await this.#keys.all()
    await this.#untilWritten()
    const { head: own } = this.#queue.end
    const { key, oldKeys } = this.#config
    const check = (head: Head | undefined): Promise<AuditReport> =>
      verify(this.dir, key === undefined ? oldKeys : [key, ...oldKeys], { anchor: head, keyUses })
    let report = await check(anchor)
    if (report.result === 'incomplete') {
      // The last entry was probably still being written.
      await this.#untilWritten()
      report = await check(anchor)
    }
    // Without its newest files, the rest of the log is a valid chain.
    const { seq, hash } = report.head
    const isCut = seq < own.seq || (seq === own.seq && hash !== own.hash)
    for (const head of [isCut ? own : undefined, known])
      if (head !== undefined && report.result !== 'altered') report = await check(head)
    // The caller may keep the head as an anchor.
    await this.#untilSynced()
    return report
  }

  async stats(): Promise<AuditStats> {
    const files = await listFiles(this.dir)
    const sizes = await Promise.all(
      files.map(({ path }) =>
        stat(path).then(
          ({ size }) => size,
          () => 0,
        ),
      ),
    )
    this.#catchUp()
    const { end, failure, warning } = this.#queue
    return {
      dir: this.dir,
      file: end.file ?? null,
      fileBytes: end.bytes,
      files: files.length,
      bytes: sizes.reduce((sum, size) => sum + size, 0),
      lost: this.#losses.total,
      trouble: failure?.message ?? warning ?? null,
    }
  }

  /** The entry of this call is the first one in the new file. */
  async rotate(): Promise<{ readonly file: string | null }> {
    this.recorder.flush()
    const { file = null } = await this.#queue.request({ kind: 'rotate', nowMs: this.#ctx.clock.wallMs() })
    return { file }
  }

  async cleanup(): Promise<{ readonly removed: readonly string[] }> {
    this.recorder.flush()
    const { removed } = await this.#queue.request({ kind: 'cleanup', nowMs: this.#ctx.clock.wallMs() })
    return removed ?? { removed: [] }
  }

  async prune(maxBytes: number, user: string | undefined): Promise<{ readonly removed: readonly string[] }> {
    this.recorder.flush()
    const { removed } = await this.#queue.request({
      kind: 'prune',
      nowMs: this.#ctx.clock.wallMs(),
      maxBytes,
      user,
    })
    return removed ?? { removed: [] }
  }

  accept(): Promise<void> {
    return this.#anchors.accept()
  }

  #emitBlocked(): void {
    const blocked = this.#ctx.telemetry.event('audit.blocked')
    if (blocked.isWanted) blocked.emit({ isBlocked: this.#queue.failure !== undefined })
  }

  /** Resolves when all entries so far are in the files, or cannot be written. */
  async #untilWritten(): Promise<void> {
    this.recorder.flush()
    await this.#queue.written()
  }

  /** Resolves when all entries so far are on disk, or cannot be written. */
  async #untilSynced(): Promise<void> {
    await this.#untilWritten()
    if (this.#queue.failure === undefined) await this.#queue.sync().catch(() => undefined) // the queue logs the reason
  }

  #cleanRegularly(): void {
    void this.cleanup().catch(() => undefined) // the queue has logged the reason
    this.#cleanupTimer = this.#ctx.clock.after(CLEANUP_MS, () => this.#cleanRegularly())
  }
}

/** Maximum length of each text, in characters: readers of the log hold a whole line in memory. */
const MAX_TEXT = 1024
/** Maximum length of `metadata` as JSON, in characters. */
const MAX_METADATA = 16_384

/**
 * Manual entries, written by the application. Since any caller may write them, their size is limited.
 *
 * @param actor the caller, as `token:ID`.
 * @throws `INVALID_ARGUMENT` - a text is longer than 1024 characters, or `metadata` is longer than 16,384 characters as
 * JSON, or cannot be converted to JSON.
 */
export function manualEntry(
  { operation, key, user, result = 'ok', metadata }: ManualEntry,
  actor: string | undefined,
): { readonly kind: Kind; readonly key: string | undefined; readonly extra: Extra } {
  for (const [field, text] of Object.entries({ operation, key, user }))
    checkLength(field, text?.length ?? 0, MAX_TEXT)
  const code = result === 'ok' ? 'OK' : 'ERROR'
  return {
    kind: { ...OWN, operation, code, user: actor, within: 'audit.log' },
    key,
    extra: { onBehalfOf: user, metadata: metadataOf(metadata) },
  }
}

function metadataOf(metadata: unknown): string | undefined {
  if (metadata === undefined) return undefined
  const json = jsonIn(metadata)
  if (json === undefined)
    throw invalidField('metadata', 'a value that cannot be converted to JSON', 'plain data')
  checkLength('metadata', json.length, MAX_METADATA, ' as JSON')
  return json
}

/** Undefined for functions, symbols and circular references. */
function jsonIn(value: unknown): string | undefined {
  if (typeof value === 'function' || typeof value === 'symbol') return undefined
  try {
    return jsonOf(toJson(value))
  } catch {
    return undefined
  }
}

function checkLength(field: string, length: number, max: number, as = ''): void {
  if (length > max) throw invalidField(field, `${length} characters${as}`, `at most ${max}`)
}
