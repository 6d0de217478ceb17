/** Formats an entry as one line for a terminal: time, result, what was done, by whom, and where. */
import type { AuditEntry } from '../methods.ts'
import { onOneLine } from '../text.ts'

/** Column widths in characters, which fit most operation names and error codes. */
const OPERATION_WIDTH = 12
const RESULT_WIDTH = 9

export function entryLine(entry: AuditEntry): string {
  const { timestamp, operation, result, code, user, via, node, revision, has_ttl: hasTtl } = entry
  const actors = [user, entry.on_behalf_of ?? entry.on_behalf_of_hash].filter((one) => one !== undefined)
  const what = [entry.key, entry.key_hash, entry.keys?.join(','), entry.key_hashes?.join(','), entry.target]
  return onOneLine(
    [
      timestamp,
      (code ?? result).padEnd(RESULT_WIDTH),
      operation.padEnd(OPERATION_WIDTH),
      ...what.filter((one) => one !== undefined),
      `by ${actors.length === 0 ? '-' : actors.join(' for ')}`,
      `via ${via ?? entry.within ?? '-'}`,
      `at ${node}`,
      ...(revision === undefined ? [] : [`revision ${revision}`]),
      ...(hasTtl === undefined ? [] : ['has a ttl']),
    ].join('  '),
  )
}
