// The simulator of whole nodes: runs are reproducible, and its history refuses wrong values.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CoordinationChecker } from '../../support/coordination/checker.ts'
import { LIMITS, type Observation } from '../../support/coordination/observations.ts'
import { ScheduleChecker } from '../../support/coordination/schedule-checker.ts'
import { History, type ReportedChange } from './history.ts'
import { drawPlan } from './plan.ts'
import { run } from './run.ts'

test('a seed determines the trace', async () => {
  const options = { seed: 2029, nodes: 3, events: 2000 }
  const first = await run(drawPlan(options))
  assert.equal(first.failure, undefined)
  assert.deepEqual(await run(drawPlan(options)), first)
  assert.notEqual((await run(drawPlan({ ...options, seed: 2030 }))).traceHash, first.traceHash)
})

test('the history accepts only values that were in the store at the same moment, after everything that was known', () => {
  const history = new History()
  const put = (key: string, value: string): ReportedChange => {
    return { type: 'put', key, value, createRevision: 1, version: 1, requestId: undefined }
  }
  history.report('n1', 1, [put('a', '1'), put('b', '1')])
  history.report('n1', 2, [put('a', '2')])
  history.report('n1', 4, [put('b', '3')])
  const seen = (a: string, b: string) =>
    new Map([
      ['a', a],
      ['b', b],
    ])
  assert.equal(history.momentOf(seen('2', '1'), 0, 4), 2)
  assert.equal(history.momentOf(seen('1', '3'), 0, 4), undefined)
  assert.equal(history.momentOf(seen('2', '1'), 4, 4), undefined)
  assert.throws(() => history.report('n2', 2, [put('a', '9')]), /one order of changes/)
  assert.throws(() => history.report('n2', 3, [put('a', '9')]), /one order of changes/)
  assert.throws(() => history.refuse('3'), /refused is not applied/)
})

test('the checker of coordination refuses overlapping holders, falling tokens and exceeded limits', () => {
  const check = (observations: readonly Observation[]): void => {
    const checker = new CoordinationChecker()
    for (const observation of observations) checker.observe(observation)
    checker.check(true)
  }
  const held = (lock: string, token: number, fromMs: number): Observation => {
    return { kind: 'held', lock, ticket: `${token}`, token, fromMs, untilMs: fromMs + 10 }
  }
  check([held('mutex', 1, 0), held('mutex', 2, 10), held('semaphore', 4, 0), held('semaphore', 3, 5)])
  assert.throws(() => check([held('mutex', 1, 0), held('mutex', 2, 9)]), /at most `permits` holders/)
  assert.throws(() => check([1, 2, 3].map((n) => held('semaphore', n, n))), /at most `permits` holders/)
  assert.throws(() => check([held('mutex', 2, 0), held('mutex', 1, 10)]), /tokens rise/)
  for (const [index, { limit, window }] of LIMITS.entries()) {
    const calls = Array.from({ length: limit + 1 }, (_, n): Observation => {
      return {
        kind: 'admitted',
        limit: index,
        startMs: n,
        endMs: n + 1,
        used: (n % limit) + 1,
        resetMs: window * 1000,
      }
    })
    check(calls.slice(0, limit))
    assert.throws(() => check(calls), /a limit is never exceeded/)
  }
})

test('the checker of schedules refuses a second start, and a missed time that no ended application explains', () => {
  const checker = new ScheduleChecker()
  const start = (plannedMs: number): void =>
    checker.observe({ kind: 'started', runner: 'a', plannedMs, isLong: false })
  const pass = (runner: string, untilMs: number, isAtStop: boolean): void =>
    checker.observe({ kind: 'passed', runner, sinceMs: 500, untilMs, isAtStop })
  pass('a', 0, false)
  pass('a', 3500, true)
  pass('b', 1000, false)
  start(1000)
  start(3000)
  checker.check(true)
  assert.equal(checker.findMissed(['b']), undefined)
  assert.match(checker.findMissed(['a'])!.message, /never claimed: \S+:02\.000Z$/)
  checker.observe({ kind: 'claimed', plannedMs: 2000 })
  assert.equal(checker.findMissed(['a']), undefined)
  assert.match(checker.findMissed(['a', 'b'])!.message, /claimed and not started/)
  start(3000)
  assert.throws(() => checker.check(true), /no planned time starts twice/)
})
