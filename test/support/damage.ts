// What fuzzers do to valid input: damage to its bytes, and to the fields of a decoded message.

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { MalformedError } from '../../core/codec/bytes.ts'
import { damage } from '../core/codec/fuzz.ts'
import { pick, type Random, type RandomInteger, seeded } from './seeds.ts'
import { omitStacks } from './stacks.ts'

/** A copy with one to three damages. @param others inputs of which a part may be inserted. */
export function damagedBytes(
  bytes: Uint8Array,
  below: RandomInteger,
  others: readonly Buffer[] = [],
): Buffer {
  let damaged: Buffer = Buffer.from(bytes)
  for (let n = below(3); n >= 0; n--) damaged = damage(damaged, below, [Buffer.from(bytes), ...others])
  return damaged
}

const ODD_NUMBERS = [0, 1, -1, 0.5, 2 ** 31, 2 ** 53, NaN, Infinity]
const ODD_JSON: readonly unknown[] = [
  null,
  true,
  '',
  'x',
  '__proto__',
  [],
  [null],
  [[]],
  {},
  { length: 3 },
  { toString: 0 },
]
const ODD_VALUES: readonly unknown[] = [...ODD_NUMBERS, ...ODD_JSON, 7n, new Date(0), Uint8Array.of(1)]

/** A copy in which one field, at any depth, is missing or has another type. Most damage to bytes never gets that far. */
export function damagedValue(value: unknown, below: RandomInteger): unknown {
  const isRecord =
    typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype
  const fields = isRecord || Array.isArray(value) ? Object.entries(value) : []
  if (fields.length === 0 || below(8) === 0) return pick(below, ODD_VALUES)
  const at = below(fields.length)
  if (below(6) === 0) fields.splice(at, 1)
  else fields[at]![1] = damagedValue(fields[at]![1], below)
  return isRecord ? Object.fromEntries(fields) : fields.map(([, item]) => item)
}

/** The JSON of a damaged copy. */
export const damagedJson = (value: unknown, below: RandomInteger): string =>
  JSON.stringify(damagedValue(value, below), (_, found) =>
    typeof found === 'bigint' ? Number(found) : found,
  )

/** Whether `read` refuses these bytes by an error for which `isRefusal` holds; any other error is a fault. */
export async function refuses(
  bytes: Uint8Array,
  read: () => unknown,
  isRefusal: (error: unknown) => boolean = (error) => error instanceof MalformedError,
): Promise<boolean> {
  try {
    await read()
    return false
  } catch (error) {
    if (isRefusal(error)) return true
    throw new Error(`not refused as it should be: ${Buffer.from(bytes).toString('hex')}`, { cause: error })
  }
}

/** The quick form of a fuzzer. If it refused all inputs or none, it would not reach the whole decoder. */
export async function assertSomeRefused(
  t: TestContext,
  fuzzOnce: (random: Random) => Promise<boolean>,
  cases: number,
): Promise<void> {
  omitStacks(t)
  const random = seeded(1)
  let refused = 0
  for (let n = 0; n < cases; n++) if (await fuzzOnce(random)) refused++
  assert.ok(refused > cases / 10 && refused < cases, `${refused} of ${cases} were refused`)
}
