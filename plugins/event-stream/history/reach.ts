/** The checks of `concord doctor`: how far back the history reaches, and whether `keep` works. */
import type { CheckResult, ChecksCall } from '../../../engine/plugin.ts'
import type { EventStreamConfig } from '../options.ts'
import { type EventStream, watchingOf } from '../service.ts'

/** With a shorter history, a mistake is seldom noticed in time to revert it. */
const LEAST_MS = 3_600_000
/** The share of the history above which a position counts as far from being deleted. */
const FAR = 0.5

type Call = ChecksCall<EventStreamConfig, EventStream>

export async function checkReach(call: Call): Promise<CheckResult[]> {
  return [...(await checkChangeLog(call)), ...checkKept(call)]
}

function checkKept({ service, options }: Call): CheckResult[] {
  if (service === undefined) return []
  const { table, trouble } = watchingOf(service).kept
  const { bytes } = table.state
  if (options.keep.prefixes.length === 0 && bytes === 0) return []
  return [
    {
      check: 'kept versions',
      result: trouble === undefined ? 'ok' : 'warning',
      found: `${bytes} of ${table.maxBytes} bytes${trouble === undefined ? '' : `; ${trouble}`}`,
      expected: 'room for all versions',
      next: 'narrow plugins.event-stream.keep.prefixes, lower keep.versions, or raise the memory quota; the log has the details',
    },
  ]
}

async function checkChangeLog({ service, options, signal }: Call): Promise<CheckResult[]> {
  if (service === undefined) return []
  const { changes } = watchingOf(service)
  const { oldest, newest, clusterTimeNow } = changes.range
  const { isKept } = await changes.lastBatch(newest)
  if (!isKept) return []
  const reading = changes.read({ after: oldest, needsPrefix: () => false, signal })
  let reachMs: number
  try {
    const { value: first } = await reading.next()
    reachMs = clusterTimeNow - (first?.clusterTime ?? clusterTimeNow)
  } finally {
    await reading.return?.()
  }
  // A young store, a restore and `compactHistory` leave a short history, too, but not a full one.
  const isShort = reachMs < LEAST_MS && oldest > 0 && changes.left(oldest) < FAR
  const hasKeep = options.keep.prefixes.length > 0
  return [
    {
      check: 'history',
      result: isShort && !hasKeep ? 'warning' : 'ok',
      found: `reaches back ${durationText(reachMs)}, to revision ${oldest}${hasKeep ? ', and further for the keys of keep' : ''}`,
      expected: 'at least an hour, or all changes',
      next: `changes and messages share ${options.retainBytes} bytes: name the keys whose history matters in plugins.event-stream.keep, such as { prefixes: ['flags/'] }, or raise plugins.event-stream.retainBytes`,
    },
  ]
}

function durationText(ms: number): string {
  const minutes = Math.floor(ms / 60_000)
  if (minutes < 2) return `${Math.floor(ms / 1000)} s`
  if (minutes < 120) return `${minutes} min`
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`
}
