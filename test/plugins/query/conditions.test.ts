// Conditions on values: the table in docs/query.md is the test data, with a value of each type; and which
// conditions are refused.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { fieldAt, namesIn } from '../../../plugins/query/values.ts'
import { type Filter, readFilter } from '../../../plugins/query/where.ts'
import { memoryNode } from '../../support/node.ts'

const holds = (filter: unknown, value: unknown): boolean =>
  readFilter(filter, 'where')(value, { otherType: false })

describe('the table of docs/query.md', () => {
  const page = readFileSync(new URL('../../../docs/query.md', import.meta.url), 'utf8')
  const cellsOf = (line: string): string[] =>
    line
      .slice(1, -1)
      .split('|')
      .map((cell) => cell.trim().replaceAll('`', ''))
  const lines = page.split('\n')
  const from = lines.findIndex((line) => line.startsWith('| operator |'))
  const [head, , ...rows] = lines.slice(from, lines.indexOf('', from)).map(cellsOf)
  const values = head!
    .slice(1)
    .map((cell) => (cell === 'missing' ? {} : { member: JSON.parse(cell) as unknown }))

  for (const [operator, ...cells] of rows) {
    test(operator, () => {
      const filter = { path: 'member', ...(JSON.parse(`{${operator}}`) as object) }
      const said = values.map((value) => (holds(filter, value) ? 'yes' : ''))
      assert.deepEqual(said, cells)
      assert.deepEqual(
        values.map((value) => holds({ not: filter }, value)),
        cells.map((cell) => cell === ''),
      )
    })
  }

  test('applies to the entries of a store, in key order and with an index', async (t) => {
    const db = await memoryNode(t, { plugins: { query: true } })
    // Among many keys that do not match, because an index is only used if it has few of the keys.
    const others = Array.from({ length: 100 }, (_, n) => ({ key: `other/${n}`, value: 1 }))
    await db.putMany([...values.map((value, n) => ({ key: `k/${n}`, value: value as never })), ...others])
    const used = new Set<string | null>()
    const check = async (): Promise<void> => {
      for (const [operator, ...cells] of rows) {
        const where = { path: 'member', ...(JSON.parse(`{${operator}}`) as object) } as Filter
        const keys: string[] = []
        for await (const { key } of db.query({ where })) if (key.startsWith('k/')) keys.push(key)
        const expected = cells.flatMap((cell, n) => (cell === 'yes' ? [`k/${n}`] : []))
        assert.deepEqual(keys, expected, operator)
        used.add((await db.explain({ where })).index)
      }
    }
    await check()
    assert.deepEqual([...used], [null])
    await db.indexes.create({ name: 'member', path: 'member' })
    await check()
    await db.indexes.create({ name: 'items', path: 'member', multi: true })
    await check()
    assert.deepEqual([...used], [null, 'member', 'items'])
  })

  test('has every operator', () => {
    const named = new Set(rows.map(([operator]) => operator!.split('"')[1]))
    assert.throws(() => readFilter({ path: 'a' }, 'where'), {
      message: `where: found only \`path\`, expected also an operator: ${[...named].join(', ')}`,
    })
  })
})

test('values are not converted between types, and each type has its own order', () => {
  const day = new Date('2026-01-31')
  const cases: readonly (readonly [object, unknown, boolean])[] = [
    [{ eq: 10 }, 10n, false],
    [{ eq: 10n }, 10n, true],
    [{ in: [10] }, 10n, false],
    [{ eq: day }, new Date(day), true],
    [{ eq: day }, day.toISOString(), false],
    [{ lt: day }, new Date(0), true],
    [{ gt: 0 }, true, false],
    [{ eq: 0 }, -0, true],
    [{ in: [0] }, -0, true],
    [{ eq: Number.NaN }, Number.NaN, true],
    [{ gt: 0 }, Number.NaN, false],
    [{ lt: Infinity }, 1, true],
    // By UTF-16 units, the order would be reversed.
    [{ gt: '\uff5e' }, '\u{1f600}', true],
    [{ gte: new Uint8Array([1, 2]) }, new Uint8Array([1, 10]), true],
    [{ eq: { a: [1], b: 2 } }, { b: 2, a: [1] }, true],
    [{ in: [{ a: 1 }, 2] }, { a: 1 }, true],
    [{ eq: new Set([1]) }, new Set([1]), true],
    [{ eq: new Set([1]) }, [1], false],
    [{ gt: 1, lt: 5 }, 5, false],
    [{ gt: 1, lt: 5 }, 3, true],
  ]
  for (const [operators, value, expected] of cases) {
    assert.equal(
      holds({ path: [], ...operators }, value),
      expected,
      JSON.stringify([Object.keys(operators), String(value)]),
    )
  }
})

test('a path leads through objects and arrays, only to their own fields', () => {
  const value = { a: [{ b: 1 }], 'report.txt': 2, length: 3, date: new Date(0), map: new Map([['x', 1]]) }
  const at = (path: string | string[]): unknown => fieldAt(value, namesIn(path, 'path'))
  assert.deepEqual(['a.0.b', ['report.txt'], 'length'].map(at), [1, 2, 3])
  assert.equal(at([]), value)
  const missing = [
    'a.1',
    'a.00',
    'a.length',
    'toString',
    '__proto__',
    'constructor.name',
    'date.getTime',
    'map.x',
    'a.0.b.c',
  ]
  assert.deepEqual(
    missing.map(at),
    missing.map(() => undefined),
  )
})

describe('invalid conditions are refused', () => {
  const refused: readonly (readonly [unknown, RegExp])[] = [
    [null, /^where: found null, expected \{ path/],
    [{}, /^where: found an object, expected \{ path/],
    [{ owner: 'ada' }, /^where: found \{ owner \}, expected \{ path/],
    [{ and: [], or: [] }, /^where: found \{ and, or \}/],
    [{ path: 'a' }, /^where: found only `path`, expected also an operator: eq, ne/],
    [{ path: 'a', equals: 1 }, /^where: found "equals", expected path and one of eq, ne/],
    [{ path: 'a..b', eq: 1 }, /^where\.path: found "a\.\.b", expected names/],
    [{ path: ['a', 1], eq: 1 }, /^where\.path: found an array/],
    [
      {
        or: [
          { path: 'a', eq: 1 },
          { path: 'b', lt: null },
        ],
      },
      /^where\.or\[1\]\.lt: found null, expected a number/,
    ],
    [{ path: 'a', gt: Number.NaN }, /^where\.gt: found NaN/],
    [{ path: 'a', gt: true }, /^where\.gt: found true/],
    [{ path: 'a', gt: new Date('soon') }, /^where\.gt: found an invalid date, expected a number/],
    [{ path: 'a', in: 'b' }, /^where\.in: found "b", expected a list/],
    [{ path: 'a', in: [undefined] }, /^where\.in\[0\]: found undefined/],
    [{ path: 'a', eq: () => 1 }, /^where\.eq: found a function/],
    [{ path: 'a', ne: /x/ }, /^where\.ne: found a RegExp, expected a value that the store supports/],
    [{ path: 'a', in: [new URL('http://a')] }, /^where\.in\[0\]: found an object, expected a value/],
    [{ path: 'a', startsWith: 5 }, /^where\.startsWith: found 5, expected text/],
    [{ path: 'a', exists: 'no' }, /^where\.exists: found "no", expected true or false/],
    [{ not: [] }, /^where\.not: found an array/],
    [{ or: Array.from({ length: 1000 }, () => ({ path: 'a', eq: 1 })) }, /at most 1000 conditions/],
    [
      Array.from({ length: 40 }).reduce((inner: object) => ({ not: inner }), { path: 'a', eq: 1 }),
      /at most 32 levels/,
    ],
  ]
  for (const [filter, message] of refused) {
    test(String(message), () => {
      assert.throws(() => readFilter(filter, 'where'), { code: 'INVALID_ARGUMENT', message })
    })
  }

  test('an empty `or` matches nothing', () => {
    assert.equal(holds({ or: [] }, {}), false)
  })
})
