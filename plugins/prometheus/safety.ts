/** Collects events of other plugins about backups, certificates and the audit log. */
import type { Context } from '../../core/plugin.ts'

/** Maximum number of backup targets with their own series; a config has only a few. */
const MAX_TARGETS = 20

export class Safety {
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
    telemetry.on('audit.blocked', ({ isBlocked }) => void (this.isAuditBlocked = isBlocked))
  }
}
