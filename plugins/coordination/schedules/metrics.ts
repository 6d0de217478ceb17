/**
 * Exports the metrics of schedules (`db.schedule`), such as the time of the next run and the outcome of the last one.
 *
 * A job may run in a client process, which exports no metrics. So the numbers come from the store instead. Each
 * schedule has a "record" there, a key with its state and counters, and a second key exists while its job runs. Every
 * node reports the records of the whole cluster, wherever the jobs run.
 *
 * The node keeps a copy of these keys in memory. It loads them when an exporter first asks for the metrics, and then
 * follows their changes. Until they are loaded, the metrics have no values.
 */
import { StreamLoop } from '../../../engine/helpers/stream-loop.ts'
import { type Context, type Key, untraced } from '../../../engine/plugin.ts'
import { ONLY_RECORDS } from '../../../core/hooks/only-records.ts'
import { isRecoverable } from '../locks/table.ts'
import { infoOf, isRecord, nameOf, runKey, SCHEDULES, type ScheduleRecord } from './record.ts'
import type { ScheduleInfo } from './types.ts'

type MetricsContext = Pick<Context, 'store' | 'changes' | 'clock' | 'log' | 'signal' | 'metrics'>

export function declareScheduleMetrics(ctx: MetricsContext): void {
  const records = new Records(ctx)
  // Declares a gauge with one value for each schedule. A schedule for which `read` returns null is left out.
  const gauge = (
    name: string,
    help: string,
    read: (info: ScheduleInfo) => number | null,
    unit?: string,
  ): void => {
    ctx.metrics.gauge({
      name,
      help,
      unit,
      labels: ['schedule'],
      collect(set) {
        for (const info of records.list()) {
          const value = read(info)
          if (value !== null) set(value, { schedule: info.name })
        }
      },
    })
  }
  const seconds = (ms: number | null): number | null => (ms === null ? null : ms / 1000)
  gauge(
    'schedule_next_run_timestamp',
    'The next planned time of a schedule. It stays in the past if no process runs the schedule.',
    (info) => seconds(info.nextMs),
    'seconds',
  )
  gauge(
    'schedule_last_success_timestamp',
    'When the last run of a schedule with the outcome ok ended.',
    (info) => seconds(info.lastOkMs),
    'seconds',
  )
  gauge(
    'schedule_last_missed_timestamp',
    'The latest planned time that has passed while no process ran the schedule.',
    (info) => seconds(info.lastMissedMs),
    'seconds',
  )
  gauge('schedule_paused', '1 while a schedule is paused.', (info) => Number(info.isPaused))
  gauge(
    'schedule_waiting',
    'Planned times, retries and requests that wait for their run.',
    (info) => info.waiting,
  )
  ctx.metrics.gauge({
    name: 'schedule_last_run_timestamp',
    help: 'When the last run of a schedule started, with its host and outcome.',
    unit: 'seconds',
    labels: ['schedule', 'host', 'outcome'],
    collect(set) {
      for (const { name, last } of records.list()) {
        if (last !== null)
          set(last.startedMs / 1000, { schedule: name, host: last.host, outcome: last.outcome })
      }
    },
  })
  ctx.metrics.gauge({
    name: 'schedule_runs',
    help: 'Runs of a schedule in the cluster by outcome, and skipped and missed planned times, since its record was created.',
    labels: ['schedule', 'outcome'],
    maxSeries: 6000,
    collect(set) {
      for (const { name, counts } of records.list())
        for (const [outcome, count] of Object.entries(counts)) set(count, { schedule: name, outcome })
    },
  })
}

/** The node's copy of the keys of all schedules. */
class Records {
  readonly #ctx: MetricsContext
  /** The key of a record maps to that record. The key of a run maps to undefined, as only its existence matters. */
  #values = new Map<Key, ScheduleRecord | undefined>()
  #isStarted = false

  constructor(ctx: MetricsContext) {
    this.#ctx = ctx
  }

  /** Yields the state of each schedule. The first call starts the loading, and nothing is yielded until it is done. */
  *list(): Generator<ScheduleInfo> {
    if (!this.#isStarted) untraced(() => void this.#follow())
    this.#isStarted = true
    for (const [key, record] of this.#values) {
      const name = nameOf(key)
      if (name !== undefined && record !== undefined)
        yield infoOf(name, record, this.#values.has(runKey(name)))
    }
  }

  /** Loads the keys, and applies their changes until the node closes. After an error, `StreamLoop` begins anew. */
  async #follow(): Promise<void> {
    const { store, changes, signal } = this.#ctx
    const loop = new StreamLoop(this.#ctx, {
      pausesMs: [100, 5000],
      keepAlive: false,
      read: async () => {
        const values = new Map<Key, ScheduleRecord | undefined>()
        const set = (key: Key, value: unknown): void => {
          if (isRecord(value)) values.set(key, value)
          else if (key.endsWith('/run')) values.set(key, undefined)
          else values.delete(key)
        }
        const entries = store.entries({ prefix: SCHEDULES, consistency: 'strong', signal, ...ONLY_RECORDS })
        for await (const { key, value } of entries) set(key, value)
        this.#values = values
        for await (const batch of changes.read({ after: entries.revision!, prefix: SCHEDULES, signal })) {
          for (const change of batch.changes) {
            if (change.type === 'touch' || !change.key.startsWith(SCHEDULES)) continue
            if (change.type === 'put') set(change.key, change.value)
            else values.delete(change.key)
          }
          loop.resetPause()
        }
      },
      onError: (error) => (isRecoverable(error) ? {} : { warning: 'cannot read the records of schedules' }),
    })
    await loop.run(signal)
  }
}
