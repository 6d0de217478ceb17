/** Every type of value, and values and batches at the limits, come back unchanged from every read. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { inspect, isDeepStrictEqual } from 'node:util'
import * as fc from 'fast-check'
import { unicodeText } from '../../support/unicode.ts'
import { readsOn, write } from './reads.ts'
import type { Subject, Surface } from './surfaces.ts'

const nested = (depth: number, wrap: (inner: unknown) => unknown, leaf: unknown): unknown =>
  depth === 0 ? leaf : wrap(nested(depth - 1, wrap, leaf))

/** @param bytes makes the value that stands for a `Buffer`. */
function everyType(bytes: (text: string) => Uint8Array): unknown[] {
  const simple = [
    [null, true, false, 0, -0, 1.5, -7, 2 ** 53, 1e300, NaN, Infinity, -Infinity, 0n, -(2n ** 70n)],
    ['', 'text', 'ü語😀', '\ud800', '\0\n"', 'compressed '.repeat(200)],
    [new Date(0), new Date(8.64e15), new Uint8Array([0, 255]), new Uint8Array(), bytes('hi'), bytes('')],
    [bytes('compressed '.repeat(200)), [], {}, [undefined], { absent: undefined }],
    [JSON.parse('{"__proto__":1}'), { $date: 'text' }, { $$bytes: 1 }, { value: { previous: undefined } }],
    [new Map<unknown, unknown>([[1n, bytes('in a map')]]), new Set([1, '1', [1]])],
  ].flat()
  return [...simple, { all: simple }]
}

const scalar = fc.oneof(
  fc.double(),
  fc.bigInt(),
  unicodeText,
  fc.date({ noInvalidDate: true }),
  fc.uint8Array(),
)
const { value: anyValue } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    scalar,
    fc.array(tie('value'), { maxLength: 4 }),
    fc.dictionary(fc.string(), fc.option(tie('value'), { nil: undefined }), {
      maxKeys: 4,
      noNullPrototype: true,
    }),
    fc.array(fc.tuple(tie('value'), tie('value')), { maxLength: 3 }).map((pairs) => new Map(pairs)),
    fc.array(tie('value'), { maxLength: 3 }).map((items) => new Set(items)),
  ),
}))

/** A string whose encoding has exactly this size: a tag, and its length as a varint. */
export const textOfBytes = (bytes: number): string => 'x'.repeat(bytes - 1 - (bytes < 2 ** 21 ? 3 : 4))

export interface Sample {
  readonly values: readonly unknown[]
  /** Default: the values. */
  readonly expected?: readonly unknown[]
  readonly keyOf?: (n: number) => string
  /** Reads that are left out. */
  readonly without?: readonly string[]
}

export async function assertReadBack(
  subject: Subject,
  surface: Surface,
  prefix: string,
  sample: Sample,
): Promise<void> {
  const { values, expected = values, keyOf, without = [] } = sample
  const written = await write(subject, prefix, values, keyOf)
  const wrong: string[] = []
  for (const read of readsOn(surface).filter(({ name }) => !without.includes(name))) {
    try {
      const found = await read.run(subject.db, written)
      // Not `deepStrictEqual`, whose message would show megabytes.
      const at = expected.findIndex((value, n) => !isDeepStrictEqual(found[n], value))
      if (at >= 0 || found.length !== expected.length)
        wrong.push(`${read.name}: value ${at} of ${found.length} differs`)
    } catch (error) {
      wrong.push(`${read.name}: ${String(error)}`)
    }
  }
  assert.deepEqual(wrong, [])
}

export function valueTests(subject: Subject, surface: Surface): void {
  const check = (prefix: string, sample: Sample): Promise<void> =>
    assertReadBack(subject, surface, prefix, sample)
  const buffer = (text: string): Uint8Array => Buffer.from(text)
  const returned = surface.api === 'json' ? (text: string) => new Uint8Array(buffer(text)) : buffer

  describe('every read returns', () => {
    test('every type of value', () => {
      const values = everyType(buffer)
      return check('types/', { values, expected: everyType(returned) })
    })

    test('generated values', async () =>
      check('generated/', { values: await fc.sample(anyValue, { seed: 1, numRuns: 30 }) }))

    test('values of 64 levels', () => {
      const wraps = [
        (inner: unknown) => [inner],
        (a: unknown) => ({ a }),
        (inner: unknown) => new Map([[1, inner]]),
      ]
      return check('deep/', { values: wraps.map((wrap) => nested(64, wrap, new Date(0))) })
    })

    test('a value of limits.valueBytes', async () => {
      // The limit applies to the stored value.
      if (subject.isEncrypted)
        await assert.rejects(subject.db.put('large', textOfBytes(2 ** 20)), { code: 'VALUE_TOO_LARGE' })
      await check('large/', { values: [textOfBytes(2 ** 20 - (subject.isEncrypted ? 100 : 0))] })
    })
  })

  test('a condition can have every value as its operand', async () => {
    const values = [...everyType(buffer), nested(64, (inner) => [inner], 1)]
    const { keys } = await write(subject, 'operands/', values)
    for (const [n, key] of keys.entries()) {
      const value = values[n] as {}
      // A query refuses undefined members, which are usually mistakes.
      if (!inspect(value, { depth: null }).includes('undefined'))
        assert.equal(await subject.db.count({ range: [key, key], where: { path: [], eq: value } }), 1, key)
      if (surface.api === 'full') assert.ok((await subject.db.putIf(key, 1, { expected: value })).ok, key)
    }
  })
}
