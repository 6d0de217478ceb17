/** Each check of the scenes accepts a right record, and notices one that is just beyond its limit. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type EndedCall, SAMPLE_MS, type Sample } from './application.ts'
import { checkHonesty, checkMemory, checkProgress, checkWrites, servesSince } from './checks.ts'

const put: EndedCall = { method: 'put', key: 'a', dueMs: 10, revision: 1 }
const get: EndedCall = { method: 'get', key: 'a', dueMs: 10 }
const failedPut: EndedCall = { method: 'put', key: 'a', dueMs: 10, error: 'TIMEOUT' }

const times = <T>(length: number, item: T): T[] => Array.from({ length }, () => item)

const sample = (fields: Partial<Sample>): Sample => ({
  isReady: true,
  calls: [],
  endedBeforeMs: 0,
  liveBytes: undefined,
  ...fields,
})

test('progress needs nearly all puts and nearly all gets', () => {
  assert.equal(checkProgress([...times(19, put), failedPut, get]), undefined)
  assert.match(checkProgress([...times(18, put), failedPut, ...times(100, get)])!, /1 of 19 puts.*TIMEOUT/)
  assert.match(checkProgress([put])!, /no get/)
})

test('recovery needs a ready member with a new put and a new get', () => {
  assert.ok(servesSince([sample({ calls: [put, get] })], 9))
  assert.ok(!servesSince([sample({ calls: [put, get] })], 10))
  assert.ok(!servesSince([sample({ calls: [failedPut, get] })], 9))
  assert.ok(!servesSince([sample({ calls: [put, get] }), sample({ isReady: false })], 9))
})

test('memory is judged by its peak', () => {
  const samplesOf = (...mebibytes: number[]) => mebibytes.map((size) => sample({ liveBytes: size * 2 ** 20 }))
  assert.equal(checkMemory([...samplesOf(30, 94), sample({})]), undefined)
  assert.match(checkMemory(samplesOf(30, 95, 30))!, /30, 95, 30 MiB/)
})

test('a member without a successful call uses up its grace whenever it reports ready', () => {
  const [failing, unready] = [sample({ calls: [failedPut] }), sample({ isReady: false })]
  const graceMs = 2 * SAMPLE_MS
  assert.equal(
    checkHonesty([failing, failing, sample({ calls: [get] }), failing, unready], graceMs),
    undefined,
  )
  assert.match(checkHonesty([failing, failing, unready, failing], graceMs)!, /reported ready/)
})

test('a lost put shows, also if a later put has the same key', () => {
  const puts = [3, 7].map((revision) => ({ key: 'a', revision }))
  assert.equal(checkWrites(puts, [{ key: 'a', revision: 9, version: 3 }]), undefined)
  assert.match(checkWrites(puts, [])!, /revision 0 instead of 7/)
  assert.match(checkWrites(puts, [{ key: 'a', revision: 7, version: 1 }])!, /version 1 after 2 puts/)
})
