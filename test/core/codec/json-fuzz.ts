// Malformed JSON, as in HTTP bodies, arguments and imports; endless run: `npm run fuzz -- --only json`.
//
// The JSON of values of every type is damaged, in its text or in one field. It must be refused with `INVALID_VALUE`, or give a
// value whose JSON gives the same value.

import assert from 'node:assert/strict'
import { deepEqualValues } from '../../../core/codec/index.ts'
import { parseJson, toJson } from '../../../core/codec/tagged-json.ts'
import { ConcordError } from '../../../core/errors.ts'
import { damagedBytes, damagedJson, refuses } from '../../support/damage.ts'
import type { Random } from '../../support/seeds.ts'
import { values } from './corpus.ts'

const textOf = (value: unknown): string => JSON.stringify(toJson(value))
const corpus = values.map((value) => Buffer.from(textOf(value))).filter(({ length }) => length < 2000)

/** Damages one text and parses it. Resolves with true if it was refused. */
export function fuzzOnce(random: Random): Promise<boolean> {
  const below = (n: number): number => Math.floor(random() * n)
  const valid = corpus[below(corpus.length)]!
  const bytes =
    below(2) === 0
      ? damagedBytes(valid, below, corpus)
      : Buffer.from(damagedJson(JSON.parse(valid.toString()), below))
  const read = (): void => {
    const value = parseJson(bytes.toString())
    assert.ok(deepEqualValues(parseJson(textOf(value)), value))
    assert.deepEqual(Object.keys(Object.prototype), [])
  }
  return refuses(bytes, read, (error) => ConcordError.is(error) && error.code === 'INVALID_VALUE')
}
