// Simulated fleets with random deploys, kills and partitions: every planned time is accounted for.
//
// The counts must add up to the planned times, and no attempt may start twice. With `retries`, each time ends `ok` or
// has used its attempts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Clock, definePlugin, sleep } from '../../../engine/plugin.ts'
import type { RunInfo, Schedule, ScheduledRun } from '../../../plugins/coordination/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { seeds } from '../../support/seeds.ts'
import { track } from './lock-fixture.ts'

const PERIOD_MS = 2000
const STEPS = 14

for (const retries of [0, 2]) {
  for (const seed of seeds(20)) {
    test(`with ${retries} retries no planned time disappears in deploys and kills, seed ${seed}`, async (t) => {
      const random = new Stream(seed, `schedules with ${retries} retries`)
      /** What the record has said of each run, by planned time and attempt. */
      const recorded = new Map<number, Map<number, string>>()
      let firstMs = Infinity
      let clock!: Clock
      const observer = definePlugin({
        name: 'observer',
        version: '1.0.0',
        apiVersion: 1,
        setup(ctx) {
          ctx.hooks.applied.tap(({ changes }) => {
            for (const { key, value } of changes) {
              if (key !== 'schedules/job/state') continue
              const { last, previous, nextMs } = value as Record<'last' | 'previous', RunInfo | null> & {
                nextMs: number
              }
              firstMs = Math.min(firstMs, nextMs)
              for (const run of [previous, last]) {
                if (run === null) continue
                const attempts = recorded.get(run.plannedMs) ?? new Map<number, string>()
                if (attempts.get(run.attempt ?? 1) !== 'ok') attempts.set(run.attempt ?? 1, run.outcome)
                recorded.set(run.plannedMs, attempts)
              }
            }
          })
          return { clock: ctx.clock }
        },
      })
      const plugins = { coordination: true, observer: true } as never
      const cluster = await testCluster({ nodes: 3, seed, config: { use: [observer], plugins } })
      t.after(() => cluster.close())
      await cluster.leader()

      const started = new Set<string>()
      const twice: string[] = []
      const schedules = new Map<string, Schedule>()
      let isCalm = false
      const open = async (name: string): Promise<void> => {
        const { db } = cluster.node(name)
        const own = (clock = db.plugin(observer).clock)
        const job = async ({ plannedAt, attempt, signal }: ScheduledRun): Promise<void> => {
          const run = `${+plannedAt} ${attempt}`
          if (started.has(run)) twice.push(run)
          started.add(run)
          if (isCalm) return
          await sleep(own, random.between(0, 1500), { signal: random.chance(0.5) ? signal : undefined })
          if (random.chance(0.3)) throw new Error('no paper')
        }
        const options = { retries, retryDelayMs: 300, ttl: 1, backlog: 1000, timeoutMs: 500, onError() {} }
        schedules.set(name, await db.schedule('job', '*/2 * * * * *', job, options))
      }
      const close = (name: string): Promise<void> | undefined => {
        const closing = schedules.get(name)?.close({ interrupt: random.chance(0.5) })
        schedules.delete(name)
        return closing && cluster.settle(closing)
      }
      const names = cluster.nodes.map(({ name }) => name)
      const someTime = (): Promise<void> => cluster.advance(random.between(100, 3000))
      await open('n1')
      for (let step = 0; step < STEPS; step++) {
        const name = names[random.below(3)]!
        const kind = ['open', 'gap', 'deploy', 'kill', 'kill', 'partition'][random.below(6)]
        if (kind === 'gap') for (const each of names) await close(each)
        if (kind === 'deploy') await Promise.resolve(close(name)).then(() => cluster.stop(name))
        if (kind === 'kill') cluster.crash(name)
        if (kind === 'kill') schedules.delete(name)
        if (kind === 'partition') cluster.partition([name])
        await someTime()
        cluster.heal()
        if (!cluster.node(name).isUp) await cluster.start(name)
        if (!schedules.has(name)) await open(name)
        await someTime()
      }

      isCalm = true
      const { db } = await cluster.leader()
      for (const name of names) if (!schedules.has(name)) await open(name)
      await cluster.advance(5000)
      const info = async () => (await db.schedules.list())[0]!
      await cluster.until(async () => {
        const { waiting, last } = await info()
        return waiting === 0 && last?.outcome === 'ok'
      })
      const closed = track(Promise.all([...schedules.values()].map((one) => one.close({ interrupt: false }))))
      await cluster.until(() => closed.isDone)
      const { counts, nextMs, waiting } = await info()
      assert.ok(nextMs! > clock.wallMs() - 2 * PERIOD_MS)
      assert.deepEqual(twice, [])
      const planned = (nextMs! - firstMs) / PERIOD_MS
      assert.equal(recorded.size + counts.missed + counts.skipped + waiting, planned, JSON.stringify(counts))
      let runs = 0
      for (const [plannedMs, attempts] of recorded) {
        const last = Math.max(...attempts.keys())
        runs += last
        const text = `${plannedMs}: ${JSON.stringify([...attempts])}`
        assert.ok(attempts.size === last && last <= retries + 1, text)
        assert.ok(retries === 0 || attempts.get(last) === 'ok' || last === retries + 1, text)
        assert.ok(
          [...attempts].every(([attempt, outcome]) => outcome !== 'ok' || attempt === last),
          text,
        )
      }
      assert.equal(counts.ok + counts.failed + counts.interrupted + counts.lost, runs)
    })
  }
}
