/** Counts telemetry events of the node and of other plugins. */
import type { Context } from '../../engine/plugin.ts'
import { Timings } from './histograms.ts'

/** Kinds of commands with their own series. */
const COMMANDS = ['put', 'delete', 'touch', 'increment', 'batch', 'txn', 'expire', 'slice', 'other'] as const

export class NodeEvents {
  readonly fsync = new Timings()
  readonly commit = new Timings()
  readonly apply = new Timings()
  readonly readIndex = new Timings()
  /** By kind of command; each command counts with its share of the time for the whole entry. */
  readonly applied: ReadonlyMap<string, Timings> = new Map(COMMANDS.map((kind) => [kind, new Timings()]))
  writtenBytes = 0
  expiredKeys = 0
  stalls = 0
  divergences = 0
  isFull = false
  readonly snapshot = { createdBytes: 0, installedBytes: 0, createdAtMs: 0 }
  /** By plugin. */
  readonly pluginFailures = new Map<string, number>()

  /** @param byKind whether to count commands by their kind. */
  constructor({ telemetry, clock }: Pick<Context, 'telemetry' | 'clock'>, byKind: boolean) {
    telemetry.on('log.append', ({ bytes, durationMs }) => {
      this.writtenBytes += bytes
      this.fsync.observe(durationMs)
    })
    telemetry.on('log.commit', ({ durationMs }) => this.commit.observe(durationMs))
    telemetry.on('read.confirmed', ({ durationMs }) => this.readIndex.observe(durationMs))
    telemetry.on('operation.apply', (event) => {
      const { durationMs, commands, replay } = event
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

/** Maximum number of backup targets with their own series; a config has only a few. */
const MAX_TARGETS = 20

/** Collects events of other plugins about backups, certificates and the audit log. */
export class PluginEvents {
  /** When the last successful backup to each target was completed, in ms since 1970. */
  readonly backups = new Map<string, number>()
  /** When the first scheduled backup to each target was or is due since the node started, in ms since 1970. */
  readonly firstDue = new Map<string, number>()
  backupFailures = 0
  /** Whether the backup of each target that was verified last is intact. */
  readonly verified = new Map<string, boolean>()
  /** When the certificate for each use expires, in ms since 1970. */
  readonly certificates = new Map<string, number>()
  auditDropped = 0
  isAuditSpaceLow = false
  isAuditBlocked = false

  constructor({ telemetry, clock }: Pick<Context, 'telemetry' | 'clock'>) {
    telemetry.on('backup.finished', ({ target, result, endedAtMs }) => {
      if (result === 'error') this.backupFailures++
      else if (this.backups.has(target) || this.backups.size < MAX_TARGETS) {
        const known = this.backups.get(target) ?? 0
        // A time in the future comes from a wall clock that was wrong.
        this.backups.set(target, known > clock.wallMs() ? endedAtMs : Math.max(endedAtMs, known))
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
