/** What `concord history`, `concord revert` and `concord compact-history` print in a terminal. */
import { escapeLine } from '../../../engine/helpers/control-characters.ts'
import { tableText } from '../../../engine/helpers/table-text.ts'
import { type CompactedHistory, type ConditionalResult, toJson } from '../../../engine/plugin.ts'
import type { History } from './types.ts'

/** Longer values are cut; `-o json` has them whole. */
const VALUE_CHARACTERS = 200

const TITLES = ['REVISION', 'TIME', 'ACTOR', 'TYPE', 'TTL', 'VALUE']

export function historyText({ changes, next, oldest, earliest, beforeGap }: History): string {
  const rows = changes.map((change) => [
    String(change.revision),
    new Date(change.time).toISOString(),
    change.actor ?? '-',
    change.type,
    typeof change.ttl === 'number' ? `${change.ttl}s` : '-',
    'value' in change ? valueText(change.value) : '',
  ])
  if (earliest !== undefined)
    rows.push([String(earliest.revision), '?', '?', '?', '?', valueText(earliest.value)])
  const table = rows.length === 0 ? 'no changes' : tableText([TITLES, ...rows])
  // A row without a value would end with the padding of its other columns.
  const lines = table.split('\n').map((line) => line.trimEnd())
  if (next !== null) lines.push(`older changes: --before ${next}`)
  else if (beforeGap !== undefined)
    lines.push(`changes may be missing here; older changes: --before ${beforeGap}`)
  else if (oldest > 0) lines.push(`changes up to revision ${oldest} are no longer kept`)
  return lines.join('\n')
}

export function revertText(result: ConditionalResult): string {
  if (result.ok) return `written at revision ${result.revision}`
  const { current } = result
  return `nothing was written: the key ${current === undefined ? 'does not exist' : `has revision ${current.revision}`}`
}

export function compactedText({ revision, unreached }: CompactedHistory): string {
  const done = `the changes up to revision ${revision} are deleted`
  if (unreached.length === 0) return done
  return `${done}\nnot reached, and compacted when they catch up: ${escapeLine(unreached.join(', '))}`
}

function valueText(value: unknown): string {
  const text = JSON.stringify(toJson(value))
  return text.length > VALUE_CHARACTERS ? `${text.slice(0, VALUE_CHARACTERS).toWellFormed()}…` : text
}
