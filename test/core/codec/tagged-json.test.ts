// Values as JSON on the command line: printed output can be stored again, and gives the same value.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import * as fc from 'fast-check'
import { fromJson, parseJson, toJson } from '../../../core/codec/tagged-json.ts'
import { inCell, readable, table } from '../../../runtime/cli/text.ts'
import { deepEqualValues } from '../../../core/codec/index.ts'
import { unicodeText } from '../../support/unicode.ts'

const again = (value: unknown): unknown => parseJson(JSON.stringify(toJson(value)))

describe('values as JSON', () => {
  test('with a usual typing error are refused with its correction, and without their text', () => {
    for (const [text, hint] of [
      [`{'secret':1}`, /\. Write double quotes\.$/],
      ['{secret:1}', /\. Write field names in double quotes\.$/],
      ['{"secret":1,}', /\. Remove the comma before it\.$/],
      ['["secret",]', /\. Remove the comma before it\.$/],
      ['{"secret":True}', /\. Write true, false or null in small letters\.$/],
      ['{"secret":1 // one\n}', /\. JSON has no comments\.$/],
      ['{\u201csecret\u201d:1}', /\. Write straight double quotes\.$/],
      ['{"secret":1', /invalid JSON: [^.]*$/],
    ] as const) {
      assert.throws(
        () => parseJson(text),
        (error: Error) => {
          assert.match(error.message, hint, text)
          assert.doesNotMatch(error.message, /secret/)
          return true
        },
      )
    }
  })

  test('are read back unchanged, whatever their type', async () => {
    const scalar = fc.oneof(
      fc.constantFrom(null, true, -0, NaN, Infinity, -Infinity, '\ud800', new Date(NaN)),
      fc.double(),
      fc.maxSafeInteger(),
      fc.bigInt(),
      unicodeText,
      fc.date(),
      fc.uint8Array(),
    )
    const key = fc.oneof(fc.string(), fc.constantFrom('$date', '$$set', '$map', '__proto__', '$other'))
    const { value } = fc.letrec((tie) => ({
      value: fc.oneof(
        { maxDepth: 4 },
        scalar,
        fc.array(tie('value'), { maxLength: 4 }),
        fc.dictionary(key, fc.oneof(tie('value'), fc.constant(undefined)), {
          maxKeys: 3,
          noNullPrototype: true,
        }),
        fc.array(fc.tuple(tie('value'), tie('value')), { maxLength: 3 }).map((pairs) => new Map(pairs)),
        fc.array(tie('value'), { maxLength: 3 }).map((items) => new Set(items)),
      ),
    }))
    await fc.assert(fc.property(value, (given) => deepEqualValues(again(given), given)))
  })

  test('have these forms', () => {
    const forms: readonly (readonly [unknown, string])[] = [
      [new Date(0), '{"$date":"1970-01-01T00:00:00.000Z"}'],
      [12n, '{"$bigint":"12"}'],
      [new Uint8Array([1, 2]), '{"$bytes":"AQI="}'],
      [new Map([['a', 1]]), '{"$map":[["a",1]]}'],
      [new Set([1]), '{"$set":[1]}'],
      [NaN, '{"$number":"NaN"}'],
      [-0, '{"$number":"-0"}'],
      [{ a: undefined }, '{"a":{"$undefined":true}}'],
      [{ $date: 'x' }, '{"$$date":"x"}'],
      [{ $date: 'x', more: 1 }, '{"$date":"x","more":1}'],
      [{ $set: { a: 1 } }, '{"$$set":{"a":1}}'],
    ]
    for (const [value, json] of forms) assert.equal(JSON.stringify(toJson(value)), json)
  })

  test('a number that cannot be represented exactly is refused', () => {
    assert.throws(
      () => parseJson('{"id":12345678901234567890}'),
      /a number of 20 digits cannot be represented exactly/,
    )
    assert.throws(() => parseJson('9007199254740993'), /\$bigint/)
    assert.throws(() => parseJson('1e999'), /too large to be represented/)
    assert.equal(parseJson('9007199254740991'), 9007199254740991)
    assert.equal(again(-(2 ** 53)), -(2 ** 53))
    assert.equal(again(2 ** 64), 2 ** 64)
    assert.equal(parseJson('0.1'), 0.1)
    assert.equal(parseJson('1e300'), 1e300)
  })

  test('a malformed tag is refused, and the error says how to escape the name', () => {
    for (const text of [
      '{"$date":"soon"}',
      '{"$bytes":"*"}',
      '{"$map":[1]}',
      '{"$bigint":"1.5"}',
      '{"$set":{"a":1}}',
      // Date.parse accepts these, as another day, as another month, or in the time zone of the process.
      '{"$date":"version 2"}',
      '{"$date":"02.03.2026"}',
      '{"$date":"2026-02-30T00:00:00Z"}',
      '{"$date":"2026-03-02T09:00:00"}',
      '{"$date":"2026-03-02"}',
    ]) {
      assert.throws(() => parseJson(text), { code: 'INVALID_VALUE', message: /expected .*\$\$/ }, text)
    }
  })
})

describe('JSON', () => {
  test('accepts dates with any UTC offset', () => {
    const at = new Date('2026-03-02T07:30:00Z')
    const dates = ['2026-03-02T07:30Z', '2026-03-02T09:30:00.000+02:00', '2026-03-02 09:30:00,0+0200']
    for (const date of dates) assert.deepEqual(parseJson(`{"$date":"${date}"}`), at, date)
  })

  test('with duplicate fields, keys or items is refused', () => {
    for (const text of [
      '{"a":1,"b":{"a":2},"\\u0061":3}',
      '[{"a":{"b":1,"b":1}}]',
      '{"$map":[["a",1],["a",2]]}',
      '{"$set":[1,1]}',
    ])
      assert.throws(
        () => parseJson(text),
        { code: 'INVALID_VALUE', message: /duplicate (field|key|item)/ },
        text,
      )
    assert.deepEqual(parseJson('{"a":"a","b":["a","a"],"c":{"a":"a:"}}'), {
      a: 'a',
      b: ['a', 'a'],
      c: { a: 'a:' },
    })
  })

  test('is parsed correctly with names of any length and with any escapes', () => {
    for (const length of [0, 1, 29, 30, 31, 32, 33, 60]) {
      for (const end of ['', '"', '\\', '\\\\', '\\"', '"\\', '":']) {
        const name = 'x'.repeat(length) + end
        const text = `{${JSON.stringify(name)}:1,"b":[],${JSON.stringify(`${name}y`)}:{}}`
        assert.deepEqual(parseJson(text), { [name]: 1, b: [], [`${name}y`]: {} })
        assert.throws(() => parseJson(text.replace('"b"', JSON.stringify(name))), /duplicate field/, text)
      }
    }
  })

  test('is converted without changing the given value', () => {
    const given = { list: [1, { at: new Date(0) }], plain: [[], {}] }
    const json = toJson(given)
    assert.deepEqual(json, { list: [1, { at: { $date: '1970-01-01T00:00:00.000Z' } }], plain: [[], {}] })
    assert.ok(given.list[1] instanceof Object && given.list[1].at instanceof Date)
    assert.deepEqual(fromJson(json), given)
    assert.deepEqual(json, toJson(given))
  })

  test('is refused only beyond the maximum nesting depth', () => {
    for (const depth of [3000, 1_000_000])
      assert.throws(() => parseJson('['.repeat(depth) + ']'.repeat(depth)), /more than 200 nested levels/)
    let deepest: unknown = 1
    for (let depth = 0; depth < 64; depth++) deepest = new Map([['k', deepest]])
    assert.deepEqual(again(deepest), deepest)
  })
})

describe('text for terminals', () => {
  test('control characters in a value do not reach the terminal', () => {
    const controls = '\u001b[2J\u0007\u009b31m'
    for (const shown of [
      inCell(controls),
      readable(controls),
      inCell([controls]),
      readable({ [controls]: controls }),
    ]) {
      // oxlint-disable-next-line no-control-regex
      assert.doesNotMatch(shown, /[\u0000-\u0009\u000b-\u001f\u007f-\u009f]/)
    }
    assert.equal(readable('two\nlines'), 'two\nlines')
    assert.equal(inCell('two\nlines'), '"two\\nlines"')
  })

  test('only a flexible column of a table is truncated', () => {
    const columns = [
      { title: 'K', cell: ({ k }: { k: string }) => k },
      { title: 'VALUE', cell: () => 'x'.repeat(100), flexible: true },
    ]
    assert.equal(table([{ k: 'a' }], columns, 40), `K  VALUE\na  ${'x'.repeat(36)}…`)
  })
})
