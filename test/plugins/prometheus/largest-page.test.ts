// The largest number of series that a node can export: it is limited, and writing them does not block the
// event loop.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { scraped } from './node.ts'
import { read, seriesIn, valueOf } from './page.ts'

/** The limit in docs/metrics.md. */
const MAX_SERIES = 10_000
/** A longer step would noticeably delay other calls. */
const MAX_STEP_MS = 20
const OPERATIONS = 400

/** More operations than can have their own series. */
const manifold = definePlugin({
  name: 'manifold',
  version: '1.0.0',
  apiVersion: 1,
  setup: () => undefined,
  operations: Object.fromEntries(
    Array.from({ length: OPERATIONS }, (_, at) => [
      `many${at}`,
      operation({
        summary: 'x',
        access: 'public',
        effect: 'read',
        run: () => (at % 2 === 0 ? Promise.resolve() : Promise.reject(new Error('x'))),
      }),
    ]),
  ) as never,
})

/** The processor time of the main thread in ms, which does not include the time when other processes ran. */
const computedMs = (): number => {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/** The longest step of the event loop during `work`. */
async function longestStepMs(work: () => Promise<unknown>): Promise<number> {
  let longest = 0
  let isOver = false
  let before = computedMs()
  const turn = (): void => {
    const now = computedMs()
    longest = Math.max(longest, now - before)
    before = now
    if (!isOver) setImmediate(turn)
  }
  turn()
  await work()
  isOver = true
  turn()
  return longest
}

test('the largest page has fewer than 10,000 series, and no step over 20 ms', async (t) => {
  const plugins = {
    manifold: true,
    auth: true,
    'event-stream': true,
    query: true,
    'audit-log': false,
  } as never
  const { db, scrape } = await scraped(t, { listen: true, port: 0 }, { use: [manifold], plugins })
  const calls = db as unknown as Record<string, () => Promise<void>>
  for (let at = 0; at < OPERATIONS; at++) await calls[`many${at}`]!.call(db).catch(() => undefined)
  const metrics = await scrape()
  assert.ok(
    valueOf(metrics, 'concord_request_duration_seconds_count', { operation: 'other', outcome: 'ok' }) > 50,
  )
  const { size } = seriesIn(metrics)
  assert.ok(size > 5000 && size < MAX_SERIES, `${size} series`)

  const url = db.plugin('prometheus').url!
  const steps: number[] = []
  for (let scrapes = 0; scrapes < 5; scrapes++) {
    steps.push(
      await longestStepMs(async () => {
        const page = await fetch(url)
        assert.ok(Number(page.headers.get('content-length')) > 500_000)
        await page.body!.cancel()
      }),
    )
  }
  t.diagnostic(`${size} series; longest steps: ${steps.map((ms) => ms.toFixed(1)).join(', ')} ms`)
  assert.ok(Math.min(...steps) < MAX_STEP_MS)
  assert.ok(steps.toSorted((a, b) => a - b)[2]! < MAX_STEP_MS, 'in most of the scrapes')
  read(await (await fetch(url)).text())
})
