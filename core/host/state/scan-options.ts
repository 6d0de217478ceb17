/**
 * Logs the unknown options of a plugin's scans. They are not refused: a slice must apply the commands in existing logs as it
 * did before.
 */
import { quote } from '../../base/quote.ts'
import type { Log } from '../context-types.ts'

/** @param more the options that this kind of scan has besides its range. */
export type ScanCheck = (options: object | undefined, more?: readonly string[]) => void

const RANGE = ['prefix', 'after', 'limit']
const MAX_WARNINGS = 16

/** Warns once for each option. */
export function scanCheckOf(plugin: string, log: Log): ScanCheck {
  const warned = new Set<string>()
  return (options, more = []) => {
    for (const name in options) {
      if (RANGE.includes(name) || more.includes(name) || warned.has(name) || warned.size >= MAX_WARNINGS)
        continue
      warned.add(name)
      const expected = [...RANGE, ...more].join(', ')
      log.warn(
        { plugin },
        `plugin "${plugin}": scan ignores the option ${quote(name)}, expected one of ${expected}`,
      )
    }
  }
}
