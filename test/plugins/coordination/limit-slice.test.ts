// The algorithms of rate limits on the real machine, whose time the test sets.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { collectDue } from '../../../core/machine/index.ts'
import { slice } from '../../../plugins/coordination/limits/slice.ts'
import type { LimitAlgorithm, LimitResult } from '../../../plugins/coordination/limits/types.ts'
import { c, Log } from '../../support/machine.ts'
import { pick, seededIntegers } from '../../support/seeds.ts'

const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const
const DAY_MS = 86_400_000

function limiter(algorithm: LimitAlgorithm, defaults: { limit: number; windowMs: number }) {
  const log = new Log([{ name: 'coordination', ...slice, prefix: undefined }])
  log.one(c.sliceRegister('coordination', 1))
  const start = log.clusterTime
  const send = (command: unknown): unknown => Object(log.one(c.slice(16, 1, command)))['answer']
  const take = (
    atMs: number,
    cost = 1,
    { limit = defaults.limit, windowMs = defaults.windowMs, key = 'k' } = {},
  ) => {
    log.clusterTime = start + atMs
    return send([algorithm, key, limit, windowMs, cost]) as LimitResult
  }
  /** `[ok, remaining, resetMs]` */
  const short = (...given: Parameters<typeof take>) => Object.values(take(...given)).slice(0, 3)
  return { log, send, take, short }
}

test('a fixed window begins with its first call, and carries nothing into the next', () => {
  const { short } = limiter('fixed-window', { limit: 2, windowMs: 1000 })
  assert.deepEqual(
    [0.7, 400.2, 999.9, 1000, 1001].map((at) => short(at)),
    [
      [true, 1, 1000],
      [true, 0, 600],
      [false, 0, 1],
      [true, 1, 1000],
      [true, 0, 999],
    ],
  )
})

test('a sliding window frees each call one window later', () => {
  const { short } = limiter('sliding-window', { limit: 2, windowMs: 1000 })
  assert.deepEqual(
    [0, 400, 999, 1000, 1001].map((at) => short(at)),
    [
      [true, 1, 1000],
      [true, 0, 1000],
      [false, 0, 1],
      [true, 0, 1000],
      [false, 0, 399],
    ],
  )
})

test('a token bucket refills evenly', () => {
  const { short } = limiter('token-bucket', { limit: 3, windowMs: 1000 })
  assert.deepEqual(
    [short(0, 3), short(333), short(334), short(1000, 2), short(1000)],
    [
      [true, 0, 1000],
      [false, 0, 1],
      [true, 0, 1000],
      [true, 0, 1000],
      [false, 0, 334],
    ],
  )
})

for (const algorithm of ALGORITHMS) {
  test(`${algorithm}: reads, refunds and resets`, () => {
    const { log, send, take } = limiter(algorithm, { limit: 5, windowMs: 1000 })
    const { revision } = log.machine
    const unused = { ok: true, remaining: 5, resetMs: 0, used: 0 }
    assert.deepEqual([take(0, 0), take(0, -1), log.machine.revision], [unused, unused, revision])
    const used = [
      take(0, 2),
      take(1, 3),
      take(2, 0),
      take(2, -4),
      take(2, -4),
      take(2, 5),
      take(2, 1, { key: 'kk' }),
    ]
    assert.deepEqual(
      used.map((one) => one.used),
      [2, 5, 5, 1, 0, 5, 1],
    )
    assert.equal(used[2]!.ok, false)
    assert.deepEqual([send(['reset', 'k']), send(['reset', 'k'])], [true, false])
    assert.deepEqual([take(2, 0), take(2, 0, { key: 'kk' }).used], [unused, 1])
  })

  test(`${algorithm}: a changed limit keeps the count, a changed window has its own`, () => {
    const { take } = limiter(algorithm, { limit: 5, windowMs: 1000 })
    take(0, 4)
    const results = [
      take(0, 1, { limit: 2 }),
      take(0, 1, { limit: 10 }),
      take(0, 1, { windowMs: 9 }),
      take(0),
    ]
    assert.deepEqual(
      results.map(({ ok, remaining }) => [ok, remaining]),
      [
        [false, 0],
        [true, 5],
        [true, 4],
        [false, 0],
      ],
    )
  })

  test(`${algorithm}: a window of a year with the largest limit ends on time, and its counter is removed`, () => {
    const limit = Number.MAX_SAFE_INTEGER
    const windowMs = 365 * DAY_MS
    const { log, take } = limiter(algorithm, { limit, windowMs })
    assert.deepEqual(take(0, limit), { ok: true, remaining: 0, resetMs: windowMs, used: limit })
    assert.deepEqual(
      [take(windowMs - 1, limit).resetMs, collectDue(log.machine, log.clusterTime, 9).length],
      [1, 0],
    )
    assert.equal(collectDue(log.machine, log.clusterTime + 1, 9).length, 1)
    assert.equal(take(windowMs, limit).ok, true)
  })

  test(`${algorithm}: random calls never exceed the limit, and a refused one passes exactly after resetMs`, () => {
    for (const limit of [3, 200]) {
      const chance = seededIntegers(limit)
      const windowMs = 1000
      const { take } = limiter(algorithm, { limit, windowMs })
      const admitted: { at: number; cost: number }[] = []
      let at = 0
      let refusals = 0
      for (let call = 0; call < 300; call++) {
        at += pick(chance, [0, 1, 3, 17, 40])
        const cost = 1 + chance(Math.min(limit, 9))
        const { ok, resetMs } = take(at + chance(10) / 10, cost)
        if (!ok) {
          refusals++
          assert.equal(take(at + resetMs - 1, cost).ok, false)
          assert.equal(take((at += resetMs), cost).ok, true)
        }
        admitted.push({ at, cost })
      }
      assert.ok(refusals > 5, `${refusals} refusals`)
      const allowedIn = {
        'fixed-window': (ms: number) => limit * (2 + Math.floor(ms / windowMs)),
        'sliding-window': (ms: number) => limit * (1 + Math.floor(ms / windowMs)),
        'token-bucket': (ms: number) => limit + (ms * limit) / windowMs,
      }[algorithm]
      for (const [from, first] of admitted.entries()) {
        let sum = 0
        for (const last of admitted.slice(from))
          assert.ok((sum += last.cost) <= allowedIn(last.at - first.at))
      }
    }
  })
}

for (const algorithm of ALGORITHMS) {
  const blocking = () => {
    const made = limiter(algorithm, { limit: 2, windowMs: 1000 })
    const { clusterTime: start } = made.log
    const block = (atMs: number, blockMs: number) => {
      made.log.clusterTime = start + atMs
      return Object.values(made.send([algorithm, 'k', 2, 1000, 2, blockMs]) as LimitResult)
    }
    return { ...made, block }
  }

  test(`${algorithm}: a block outlasts the window, and later calls neither extend nor lift it`, () => {
    const { block, short, take } = blocking()
    const blockMs = 30 * DAY_MS
    assert.deepEqual(block(0.4, blockMs), [true, 0, 1000, 2])
    assert.deepEqual(block(100.7, blockMs), [false, 0, blockMs, 2])
    assert.equal(take(200, -1).used, 1)
    assert.deepEqual(short(300, 1, { limit: 100 }), [false, 0, blockMs - 200])
    assert.deepEqual(block(5100, blockMs), [false, 0, blockMs - 5000, 0])
    assert.deepEqual(short(blockMs + 99, 0), [false, 0, 1])
    assert.deepEqual(block(blockMs + 100, blockMs), [true, 0, 1000, 2])
  })

  test(`${algorithm}: a short block leaves the count as it is`, () => {
    const { block, take } = blocking()
    block(0, 50)
    assert.deepEqual(block(100, 50), [false, 0, 900, 2])
    assert.deepEqual(take(200), {
      ok: false,
      remaining: 0,
      resetMs: algorithm === 'token-bucket' ? 300 : 800,
      used: 2,
    })
    assert.equal(take(1000, 2).ok, true)
  })
}
