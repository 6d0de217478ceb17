// The delay of the event loop: that of the last minutes, measured without keeping an idle process awake.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { open } from '../../../runtime/index.ts'
import { EventLoopDelay } from '../../../plugins/prometheus/event-loop-delay.ts'
import type { Clock } from '../../../engine/plugin.ts'
import { until } from '../../support/until.ts'
import { read, valueOf } from './page.ts'
import { useRealClock } from '../../support/clock.ts'

test('samples fall on the beat of a resting node; a delay shows for two windows', () => {
  let nowMs = 30
  let next = { dueMs: 0, run: (): void => undefined }
  const after = (delayMs: number, run: () => void) => (next = { dueMs: nowMs + delayMs, run })
  const delay = new EventLoopDelay({ monotonicMs: () => nowMs, after } as unknown as Clock)
  const seconds = (): number[] => delay.quantiles.map(([, value]) => value)
  assert.deepEqual(seconds(), [0, 0, 0])

  const dueTimes = [1, 1, 300, 1, 1].map((lateMs) => {
    const { dueMs, run } = next
    nowMs = dueMs + lateMs
    run()
    return dueMs
  })
  assert.deepEqual(dueTimes, [200, 400, 600, 1000, 1200])
  assert.deepEqual(seconds(), [0.001, 0.3, 0.3])
  delay.rotate()
  assert.deepEqual(seconds(), [0.001, 0.3, 0.3], 'a second scraper sees it, too')
  delay.rotate()
  assert.deepEqual(seconds(), [0, 0, 0])
})

test('a stall that begins long before the next sample shows in its length', async (t) => {
  useRealClock(t)
  const db = await open({
    storage: 'memory',
    log: { level: 'silent' },
    plugins: { prometheus: { listen: false } },
  })
  t.after(() => db.close())
  const scrape = async () => read(await db.plugin('prometheus').text({ names: 'current' }))
  const stalls = async (): Promise<number> => valueOf(await scrape(), 'concord_event_loop_stalls_total')
  const before = await stalls()
  await until('a sample has just been taken', () => performance.now() % 200 < 60)
  const end = performance.now() + 400
  while (performance.now() < end);
  // The overdue timers fire before this one.
  await sleep(1)
  await until('the node has reported the stall', async () => (await stalls()) > before)
  // The next tick of a node that does not rest was due within 50 ms.
  const longest = valueOf(await scrape(), 'concord_event_loop_delay_seconds', { quantile: '1' })
  assert.ok(longest > 0.34, `${longest} s`)
})
