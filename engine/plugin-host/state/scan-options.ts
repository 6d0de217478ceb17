/**
 * Checks the options of a plugin's scans. Unknown options are only logged. The scan of a slice refuses nothing, because
 * a slice must apply the commands in existing logs as it did before.
 */
import { quote } from '../../../core/base/quote.ts'
import { copyOf, invalidOption } from '../../calls/call-options.ts'
import type { Log } from '../context-types.ts'
import type { ScanOptions } from './slice.ts'

/** @param more the options that this kind of scan has besides its range. */
export type ScanCheck = (options: object | undefined, more?: readonly string[]) => void

const RANGE: ReadonlySet<string> = new Set(['prefix', 'after', 'limit'])
const MAX_WARNINGS = 16

/** Checks the range of a scan outside a slice, and returns a copy of the options. */
export function checkRange(options: ScanOptions = {}): ScanOptions {
  const range: ScanOptions = copyOf(options, RANGE)
  const { prefix = '', after, limit } = range as Readonly<Record<string, unknown>>
  if (typeof prefix !== 'string') throw invalidOption('prefix', prefix, 'a string')
  if (typeof (after ?? '') !== 'string') throw invalidOption('after', after, 'a key')
  if (Number.isNaN(Number(limit ?? 0))) throw invalidOption('limit', limit, 'a number')
  return range
}

/** Warns once for each option. */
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
