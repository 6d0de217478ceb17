/**
 * Turns telemetry events into numbers that Prometheus can fetch. An event, such as "a snapshot was written", is gone
 * once it has been emitted, but Prometheus asks only from time to time. So the two classes here listen to events, and
 * keep totals, histograms of durations (`Timings`) and latest values in public fields. The code that writes the metrics
 * reads those fields.
 *
 * `NodeEvents` listens to the node itself. Many of its events are about the log, through which every write passes as a
 * command. A log entry holds one or more commands. It is written to disk, is committed once a majority of the voting
 * nodes has it, and is then applied to the data. `PluginEvents` listens to other plugins.
 */
import type { Context } from '../../engine/plugin.ts'
import { Timings } from './histograms.ts'

/** The kinds of commands that have their own series. A `slice` command is one that a plugin defines. */
const COMMANDS = ['put', 'delete', 'touch', 'increment', 'batch', 'txn', 'expire', 'slice', 'other'] as const

export class NodeEvents {
  /** How long writes to the log took to become durable. */
  readonly fsync = new Timings()
  /** How long entries took to be committed. Only the leader measures this. */
  readonly commit = new Timings()
  /** How long entries took to be applied. */
  readonly apply = new Timings()
  /** How long reads waited for the leader to confirm with a majority that it still leads. */
  readonly readIndex = new Timings()
  /**
   * The time to apply a command, by its kind. Only whole entries are timed, so each command gets an equal share. If an
   * entry with four commands takes 2 ms, each command counts with 0.5 ms.
   */
  readonly applied: ReadonlyMap<string, Timings> = new Map(COMMANDS.map((kind) => [kind, new Timings()]))
  writtenBytes = 0
  expiredKeys = 0
  /** How often the event loop was blocked for a long time. */
  stalls = 0
  /** How often a comparison found that the nodes' data differed. */
  divergences = 0
  /** Whether writes are refused because the disk is full. */
  isFull = false
  readonly snapshot = { createdBytes: 0, installedBytes: 0, createdAtMs: 0 }
  /** The number of errors that each plugin has thrown, by its name. */
  readonly pluginFailures = new Map<string, number>()

  /** @param byKind whether to fill `applied`. It is false if the exported metrics do not use those histograms. */
  constructor({ telemetry, clock }: Pick<Context, 'telemetry' | 'clock'>, byKind: boolean) {
    telemetry.on('log.append', ({ bytes, durationMs }) => {
      this.writtenBytes += bytes
      this.fsync.observe(durationMs)
    })
    telemetry.on('log.commit', ({ durationMs }) => this.commit.observe(durationMs))
    telemetry.on('read.confirmed', ({ durationMs }) => this.readIndex.observe(durationMs))
    telemetry.on('operation.apply', (event) => {
      const { durationMs, commands, replay } = event
      // A restarted node applies the entries in its log again. Those are not measured.
      if (replay) return
      this.apply.observe(durationMs)
      if (!byKind || commands === 0) return
      for (const [kind, count] of event.kinds) {
        const timings = this.applied.get(kind) ?? this.applied.get('other')!
        timings.observe(durationMs / commands, count)
      }
    })
    telemetry.on('ttl.cleanup', ({ deletedCount }) => void (this.expiredKeys += deletedCount))
    telemetry.on('node.stall', () => void this.stalls++)
    telemetry.on('state.differs', () => void this.divergences++)
    telemetry.on('storage.space', ({ isFull }) => void (this.isFull = isFull))
    telemetry.on('snapshot.created', ({ sizeBytes }) => {
      this.snapshot.createdBytes = sizeBytes
      this.snapshot.createdAtMs = clock.wallMs()
    })
    telemetry.on('snapshot.installed', ({ sizeBytes }) => void (this.snapshot.installedBytes = sizeBytes))
    telemetry.on('plugin.failed', ({ plugin }) => {
      this.pluginFailures.set(plugin, (this.pluginFailures.get(plugin) ?? 0) + 1)
    })
  }
}

/** Maximum number of backup targets (places where backups are stored) with their own series. A config has few. */
const MAX_TARGETS = 20

/** Collects events of other plugins about backups, certificates and the audit log. */
export class PluginEvents {
  /** When the last successful backup to each target was completed, in ms since 1970. */
  readonly backups = new Map<string, number>()
  /** For each target, the due time of the first scheduled backup after the node's start, in ms since 1970. */
  readonly firstDue = new Map<string, number>()
  backupFailures = 0
  /** For each target, whether the backup that was verified last is intact. */
  readonly verified = new Map<string, boolean>()
  /** When each TLS certificate expires, in ms since 1970. The key says what it is used for, such as `http`. */
  readonly certificates = new Map<string, number>()
  auditDropped = 0
  isAuditSpaceLow = false
  isAuditBlocked = false

  constructor({ telemetry, clock }: Pick<Context, 'telemetry' | 'clock'>) {
    telemetry.on('backup.finished', ({ target, result, endedAtMs }) => {
      if (result === 'error') this.backupFailures++
      else if (this.backups.has(target) || this.backups.size < MAX_TARGETS) {
        const lastBackupMs = this.backups.get(target) ?? 0
        // Keep the later of the two times, unless the stored time lies in the future. Then it came from a wall clock
        // that was wrong, and keeping it would hide the real age of the backups.
        this.backups.set(
          target,
          lastBackupMs > clock.wallMs() ? endedAtMs : Math.max(endedAtMs, lastBackupMs),
        )
      }
    })
    telemetry.on('backup.scheduled', ({ target, dueAtMs }) => {
      if (this.firstDue.size < MAX_TARGETS) this.firstDue.set(target, dueAtMs)
    })
    telemetry.on('backup.verified', ({ target, isValid }) => {
      if (this.verified.has(target) || this.verified.size < MAX_TARGETS) this.verified.set(target, isValid)
    })
    telemetry.on('certificate.loaded', ({ use, endsAtMs }) => void this.certificates.set(use, endsAtMs))
    telemetry.on('audit.dropped', ({ entries }) => void (this.auditDropped += entries))
    telemetry.on('audit.space', ({ isLow }) => void (this.isAuditSpaceLow = isLow))
    telemetry.on('audit.blocked', ({ isBlocked }) => void (this.isAuditBlocked = isBlocked))
  }
}
