import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { diffOf } from '../../../plugins/console/app/keys/diff.ts'
import {
  compareKeys,
  formatOf,
  guessFormat,
  jsonOf,
  labelOf,
  textOf,
} from '../../../plugins/console/app/keys/text.ts'

const RUNS = { seed: 1, numRuns: 300 }
const textFrom = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units) })
const SIGNS = { same: ' ', removed: '-', added: '+', gap: '…' }
const shown = (before: unknown, after: unknown): string[] =>
  diffOf(before, after).map(({ kind, text }) => SIGNS[kind] + text)

test('a string passes through a text area unchanged', async () => {
  const check = (value: string): void => {
    const format = formatOf(value)
    const inTextArea = textOf(value, format).replace(/\r\n?/g, '\n')
    assert.equal(JSON.parse(jsonOf(inTextArea, format)), value)
  }
  await fc.assert(fc.property(textFrom('1', '"', '\r\n', '\r', '\n', '\0', '\ud800'), check), RUNS)
  assert.deepEqual(['1', 'a\r\nb', 'a\r\nb\n', 1].map(formatOf), ['string', 'crlf', 'json', 'json'])
})

test('JSON is sent as typed, and must be one value', () => {
  assert.equal(jsonOf('12345678901234567890', 'json'), '12345678901234567890')
  assert.throws(() => jsonOf('1,"ttl":5', 'json'), /The value is not JSON/)
})

test('a new value is JSON if it is or begins like JSON, and otherwise a string', () => {
  for (const text of ['true', 'null\n', ' -1.5', '0', '"a"', '{"a":1,}', '[1'])
    assert.equal(guessFormat(text), 'json', text)
  for (const text of ['', 'billing', 'true story', '007', '1.2.3', '30s'])
    assert.equal(guessFormat(text), 'string', text)
})

test('a new number that would not come back as typed has no format, and is not sent', () => {
  for (const text of ['1.10', '1234e56', '2.0', '-0', ' 1e3\n']) {
    assert.equal(guessFormat(text), undefined, text)
    assert.throws(() => jsonOf(text, undefined), /would come back as the number/)
  }
})

test('keys are ordered by their bytes', async () => {
  const key = textFrom('a', '1', '\uffff', '😀', '😁')
  const check = (a: string, b: string): void =>
    assert.equal(Math.sign(compareKeys(a, b)), Buffer.compare(Buffer.from(a), Buffer.from(b)))
  await fc.assert(fc.property(key, key, check), RUNS)
})

test('keys with invisible characters are quoted', () => {
  assert.deepEqual(['a b', 'a ', 'a\nb', 'a\u202eb'].map(labelOf), ['a b', '"a "', '"a\\nb"', '"a\\u202eb"'])
  for (const key of ['ä/日本:😀', 'a"b\\']) assert.equal(labelOf(key), key)
  const hidden = Array.from(
    '\u200b\u200d\u2060\ufeff\u00ad\u00a0\u200e\u2066\u2028\u0085\u3164\ufe0f\u2800\u{e0041}',
  )
  for (const key of [' a', 'a  b', '"a "', ...hidden.map((character) => `a${character}b`)]) {
    assert.match(labelOf(key), /^"[ -~]+"$/)
    assert.equal(JSON.parse(labelOf(key)), key)
  }
})

test('a diff has exactly the lines that turn one value into the other', async () => {
  const lines = fc.array(fc.constantFrom('a', 'b', 'c', ''), { minLength: 1, maxLength: 4 })
  const check = (old: string[], now: string[]): void => {
    const diff = diffOf(old.join('\n'), now.join('\n'))
    const without = (left: string): string[] =>
      diff.filter(({ kind }) => kind !== left).map(({ text }) => text)
    if (old.join() === now.join()) assert.deepEqual(diff, [])
    else assert.deepEqual([without('added'), without('removed')], [old, now])
  }
  await fc.assert(fc.property(lines, lines, check), RUNS)
})

test('a diff shows changes of the type, and of existence', () => {
  assert.deepEqual(shown('1', 1), ['-"1"', '+1'])
  assert.deepEqual(shown('a\r\n', 'a\n'), ['-"a\\r\\n"', '+"a\\n"'])
  assert.deepEqual(shown(undefined, null), ['+null'])
  assert.deepEqual(shown('', undefined), ['-'])
})

test('a diff of large values is short, and shows the change', () => {
  const numbers = Array.from({ length: 5000 }, (_, at) => `${at}`)
  assert.equal(
    shown(numbers.join('\n'), numbers.with(0, 'x').with(4999, 'y').join('\n')).join('|'),
    '-0|+x| 1| 2| 3|…4992 unchanged lines| 4996| 4997| 4998|-4999|+y',
  )
  const half = 'a'.repeat(100_000)
  assert.ok(shown(`${half}b${half}`, `${half}c${half}`).some((line) => line.startsWith('+ca')))
  const rewritten = shown(numbers.join('\n'), numbers.join('!\n'))
  assert.deepEqual([rewritten.length, rewritten.at(-1)], [202, '…4900 more added lines'])
})
