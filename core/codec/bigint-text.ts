/**
 * The text of a bigint in JSON. Converting decimal digits takes more than linear time, a second for two million, during
 * which the application stands still. So large bigints are written and read as hexadecimal digits, which take linear time.
 */
import { ConcordError } from '../errors.ts'

const MAX_DECIMAL_DIGITS = 10_000
/** Computed at first use. */
let leastHexadecimal: bigint | undefined

/** Decimal digits, or beyond 10,000 of them `0x` and hexadecimal ones; after a `-` if it is negative. */
export function bigintText(value: bigint): string {
  const magnitude = value < 0n ? -value : value
  if (magnitude < (leastHexadecimal ??= 10n ** BigInt(MAX_DECIMAL_DIGITS))) return String(value)
  return `${value < 0n ? '-' : ''}0x${magnitude.toString(16)}`
}

/**
 * Reads what `bigintText` writes, and hexadecimal digits of any number. Undefined for any other text.
 *
 * @throws `INVALID_VALUE` - too many decimal digits.
 */
export function bigintIn(text: string): bigint | undefined {
  const isNegative = text.startsWith('-')
  const digits = isNegative ? text.slice(1) : text
  const isDecimal = /^\d+$/.test(digits)
  if (!isDecimal && !/^0x[\da-fA-F]+$/.test(digits)) return undefined
  if (isDecimal && digits.length > MAX_DECIMAL_DIGITS) {
    const expected = `at most ${MAX_DECIMAL_DIGITS}; write a larger one in hexadecimal, "0x…"`
    throw new ConcordError(
      'INVALID_VALUE',
      `{"$bigint": …}: found ${digits.length} digits, expected ${expected}`,
    )
  }
  return isNegative ? -BigInt(digits) : BigInt(digits)
}
