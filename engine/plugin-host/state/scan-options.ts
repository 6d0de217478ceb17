/**
 * Checks the options of a plugin's scans. An ignored option, such as `end`, would make a scan return more keys than its
 * caller expects, so it is refused. Inside a slice it is only logged, because a slice must apply the commands in existing
 * logs as it did before, and as the other members do.
 */
import { checkFields, checkHasValue } from '../../../core/base/arguments.ts'
import { quote } from '../../../core/base/quote.ts'
import { copyOf, invalidOption } from '../../calls/options/call-options.ts'
import type { Log } from '../context-types.ts'
import type { ScanOptions } from './slice.ts'

/** @param more the options that this kind of scan has besides its range. */
type ScanCheck = (options: object | undefined, more?: readonly string[]) => void

const RANGE: ReadonlySet<string> = new Set(['prefix', 'after', 'limit'])
const MAX_WARNINGS = 16

/**
 * Checks the options of a scan outside a slice, and returns a copy.
 *
 * @param more the options that this kind of scan has besides its range.
 */
export function checkRange(options: ScanOptions = {}, more: readonly string[] = []): ScanOptions {
  const range: ScanOptions = copyOf(options, RANGE)
  checkFields(range, [...RANGE, ...more], 'options', {
    code: 'INVALID_OPTION',
    prefix: 'scan',
    details: (option) => ({ option }),
  })
  checkHasValue(range, 'prefix', { code: 'INVALID_OPTION', prefix: 'scan', allowEmpty: true })
  const { prefix = '', after, limit } = range as Readonly<Record<string, unknown>>
  if (typeof prefix !== 'string') throw invalidOption('prefix', prefix, 'a string')
  if (typeof (after ?? '') !== 'string') throw invalidOption('after', after, 'a key')
  if (Number.isNaN(Number(limit ?? 0))) throw invalidOption('limit', limit, 'a number')
  return range
}

/** Checks the scans inside a slice. Warns once for each unknown option. */
export function scanCheckOf(plugin: string, log: Log): ScanCheck {
  const warned = new Set<string>()
  return (options, more = []) => {
    for (const name in options) {
      if (RANGE.has(name) || more.includes(name) || warned.has(name) || warned.size >= MAX_WARNINGS) continue
      warned.add(name)
      const expected = [...RANGE, ...more].join(', ')
      log.warn(
        { plugin },
        `plugin "${plugin}": scan ignores the option ${quote(name)}, expected one of ${expected}`,
      )
    }
  }
}
