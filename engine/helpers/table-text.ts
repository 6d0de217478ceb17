/** The tables that the verbs of plugins print for people. */
import { escapeLine } from './control-characters.ts'

/** A time in UTC, or a dash if there is none or no `Date` can represent it. */
export function timeText(ms: number | null | undefined): string {
  const time = new Date(ms ?? Number.NaN)
  return Number.isNaN(time.getTime()) ? '-' : time.toISOString().replace('.000', '')
}

/** The first row is the heading. Cells come from outside, so their control characters are escaped. */
export function tableText(cells: readonly (readonly (string | number)[])[]): string {
  const rows = cells.map((row) => row.map((cell) => escapeLine(String(cell))))
  const widths = rows[0]!.map((_, at) => rows.reduce((width, row) => Math.max(width, row[at]!.length), 0))
  const lineOf = (row: readonly string[]): string =>
    row.map((cell, at) => (at === row.length - 1 ? cell : cell.padEnd(widths[at]!))).join('  ')
  return rows.map(lineOf).join('\n')
}
