/** Reports plugins that fail or are slow in observing functions, while the node continues (H67). */
import type { Logger } from 'pino'
import { messageOf } from '../errors.ts'
import type { Clock } from '../ports.ts'
import type { Telemetry } from '../telemetry.ts'
import type { ObserverGuard } from './taps.ts'

/** Counts every failure and delay of observing taps, and logs the first of each kind per plugin. */
export function observerGuard(
  clock: Clock,
  log: Logger,
  telemetry: Telemetry,
  failures: Map<string, number>,
): ObserverGuard {
  const failed = telemetry.event('plugin.failed')
  const slow = telemetry.event('plugin.slow')
  const reportedSlow = new Set<string>()
  let isReporting = false // a listener of these two events may fail as well
  const emitSafely = (emit: () => void) => {
    if (isReporting) return
    isReporting = true
    try {
      emit()
    } finally {
      isReporting = false
    }
  }
  return {
    nowMs: () => clock.monotonicMs(),
    failed: (plugin, hook, error) => {
      const count = (failures.get(plugin) ?? 0) + 1
      failures.set(plugin, count)
      const text = `plugin "${plugin}" failed at hook "${hook}"; further failures are counted, not logged`
      if (count === 1) log.error({ plugin, hook, err: error }, text)
      const message = messageOf(error)
      if (failed.isWanted) emitSafely(() => failed.emit({ plugin, hook, message }))
    },
    slow: (plugin, hook, durationMs) => {
      const text = `plugin "${plugin}" blocked this node for ${durationMs.toFixed(0)} ms at hook "${hook}"; further delays are not logged`
      if (!reportedSlow.has(plugin)) log.warn({ plugin, hook, durationMs }, text)
      reportedSlow.add(plugin)
      if (slow.isWanted) emitSafely(() => slow.emit({ plugin, hook, durationMs }))
    },
  }
}
