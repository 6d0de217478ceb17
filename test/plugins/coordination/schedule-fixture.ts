/** Simulated clusters for the tests of schedules. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { pino } from 'pino'
import {
  type Clock,
  type ConcordError,
  definePlugin,
  type MethodContext,
  sleep,
  type Store,
} from '../../../engine/plugin.ts'
import type { ScheduledRun, ScheduleInfo, ScheduleOptions } from '../../../plugins/coordination/index.ts'
import { schedule } from '../../../plugins/coordination/schedules/schedule.ts'
import type { Config } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

export const SECONDLY = '* * * * * *'

/** Gives tests the context of a method, in which they replace the clock or the store. Its taps refuse all that they see. */
const probe = definePlugin({
  name: 'probe',
  version: '1.0.0',
  apiVersion: 1,
  setup({ hooks }) {
    const refuse = (key: string): void => assert.ok(!key.startsWith('schedules/job/'), `a tap saw ${key}`)
    hooks.write.tap(({ writes }) => writes.forEach(({ key }) => refuse(key)))
    hooks.read.tap((value, { key }) => (refuse(key), value))
  },
  methods: { withContext: (ctx: MethodContext, take: (ctx: MethodContext) => void) => take(ctx) },
})

/** A cluster whose wall clock is 500 ms past a multiple of ten seconds. `starts` has the planned seconds since then. */
export async function fleet(t: TestContext, nodes = 1, config: Config = {}) {
  const plugins = { coordination: true, probe: true, ...config.plugins } as never
  const cluster = await testCluster({ nodes, config: { ...config, use: [probe], plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [a = leader, b = leader] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const contextOf = (db: Store): Promise<MethodContext> =>
    new Promise((take) => void (db as unknown as { withContext(take: unknown): unknown }).withContext(take))
  const ctx = await contextOf(leader.db)
  await cluster.advance(10_500 - (ctx.clock.wallMs() % 10_000))
  const zeroMs = Math.round(ctx.clock.wallMs() / 1000 - 0.5) * 1000
  const starts: number[] = []
  const errors: string[] = []
  let running = 0
  const note = ({ plannedAt }: ScheduledRun): void => void starts.push((plannedAt.getTime() - zeroMs) / 1000)
  return {
    cluster,
    leader,
    a,
    b,
    ctx,
    zeroMs,
    starts,
    errors,
    note,
    onError: (error: unknown) => errors.push((error as ConcordError).code ?? (error as Error).message),
    info: async () => (await leader.db.schedules.list())[0]!,
    taking: (ms: number) => async (run: ScheduledRun) => {
      note(run)
      if (running++ > 0) errors.push('overlap')
      await sleep(ctx.clock, ms)
      running--
    },
    /** Schedules in a process whose wall clock is off by `skew.ms`. */
    skewed(skew: { ms: number }, options?: ScheduleOptions) {
      const clock: Clock = {
        monotonicMs: () => ctx.clock.monotonicMs(),
        wallMs: () => ctx.clock.wallMs() + skew.ms,
        after: (...given) => ctx.clock.after(...given),
        soon: (...given) => ctx.clock.soon(...given),
        cancel: (timer) => ctx.clock.cancel(timer),
      }
      return cluster.settle(schedule({ ...ctx, clock }, 'job', SECONDLY, note, options))
    },
  }
}

export const upTo = (last: number, first = 1): number[] =>
  Array.from({ length: last - first + 1 }, (_, at) => first + at)

/** All counts of a schedule, of which the others are 0. */
export const only = (counts: Partial<ScheduleInfo['counts']>) => ({
  ok: 0,
  failed: 0,
  interrupted: 0,
  lost: 0,
  skipped: 0,
  missed: 0,
  ...counts,
})

/** A config whose warnings are collected in `lines`. */
export function logging() {
  const lines: Record<string, unknown>[] = []
  const write = (line: string): void => void lines.push(JSON.parse(line) as Record<string, unknown>)
  return { lines, log: { logger: pino({ level: 'warn' }, { write }) } }
}
