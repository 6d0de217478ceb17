// The delay of the event loop, without that of the timer that measures it, and only that of the last minutes.

import assert from 'node:assert/strict'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { testCluster } from '../../../runtime/testing/index.ts'
import { EventLoopDelay } from '../../../plugins/prometheus/process-metrics.ts'
import { until } from '../../support/until.ts'
import { read, valueOf } from './page.ts'
import { useRealClock } from '../../support/clock.ts'

test('idle delay is under 2 ms; a stall shows for two windows', async (t) => {
  useRealClock(t)
  const delay = new EventLoopDelay()
  t.after(() => delay.stop())
  const quantile = (wanted: number): number => delay.quantiles.find(([one]) => one === wanted)![1]
  assert.equal(quantile(1), 0)
  await until('the median is low', () => {
    const median = quantile(0.5)
    // Other processes have delayed this one: what comes next is measured anew.
    if (median >= 0.002) delay.rotate()
    return median > 0 && median < 0.002
  })

  await block(300)
  await until('the stall is measured', () => quantile(1) > 0.28)
  const later = monitorEventLoopDelay({ resolution: 10 })
  later.enable()
  delay.rotate()
  assert.ok(quantile(1) > 0.28, 'a second scraper sees it, too')
  delay.rotate()
  await sleep(30)
  later.disable()
  // Other processes may have delayed this one for as long since then.
  assert.ok(quantile(1) < 0.28 || later.max / 1e6 > 270, `${quantile(1)} s`)
})

test('a stall appears in the next scrape, then ages out', async (t) => {
  useRealClock(t)
  const cluster = await testCluster({ nodes: 1, config: { plugins: { prometheus: { listen: false } } } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const longest = async (): Promise<number> => {
    const metrics = read(await cluster.settle(db.plugin('prometheus').text({ names: 'current' })))
    return valueOf(metrics, 'concord_event_loop_delay_seconds', { quantile: '1' })
  }
  await block(300)
  // The timer of the monitor detects the block in the next turn.
  await sleep(30)
  assert.ok((await longest()) > 0.28)
  // If it is still there, another delay of a busy machine is the cause.
  await until('the stall has left the window', async () => {
    await cluster.advance(150_000)
    return (await longest()) < 0.28
  })
})

/** A monitor measures from its first tick on, so this waits until those that have started before have had theirs. */
async function block(ms: number): Promise<void> {
  const latest = monitorEventLoopDelay({ resolution: 10 })
  latest.enable()
  await until('a new monitor has measured', () => latest.count > 0)
  latest.disable()
  const end = performance.now() + ms
  while (performance.now() < end);
}
