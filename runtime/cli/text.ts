/**
 * Formats the output of the command line: tables, values, durations and colours.
 *
 * Stored keys and values may contain anything, including control characters that would move the cursor or fake a line
 * of output. So the functions for values and tables escape such characters. `escapeLine` makes text safe for one line,
 * while `escapeText` keeps line breaks and tabs. Values that JSON cannot express, such as bytes, first go through
 * `toJson`, which writes them as tagged objects.
 */
import * as util from 'node:util'
import { escapeLine, escapeText } from '../../engine/helpers/control-characters.ts'
import { toJson } from '../../core/codec/tagged-json.ts'

/** The width, in characters, below which the flexible column of a table is not cut. */
const NARROW = 20

/**
 * Whether to use colours on this stream. FORCE_COLOR turns them on unless it is 0. It takes precedence over NO_COLOR,
 * which turns them off. Without either variable, a terminal gets colours.
 */
export function hasColor(stream: { readonly isTTY?: boolean | undefined }): boolean {
  const { FORCE_COLOR, NO_COLOR } = process.env
  if (FORCE_COLOR !== undefined && FORCE_COLOR !== '' && FORCE_COLOR !== '0') return true
  if (NO_COLOR !== undefined && NO_COLOR !== '') return false
  return stream.isTTY === true
}

const styled =
  (format: 'bold' | 'red') =>
  (text: string, color: boolean): string =>
    color ? util.styleText(format, text, { validateStream: false }) : text
export const bold = styled('bold')
export const red = styled('red')

/** Formats a value as one line of JSON. Also escapes characters such as U+2028, at which some programs split lines. */
export const jsonLine = (value: unknown): string => escapeLine(JSON.stringify(toJson(value)))

/**
 * Formats a value for a table cell. A non-empty string that needs no escaping stays as it is, and undefined gives an
 * empty cell. Anything else becomes one line of JSON.
 */
export function inCell(value: unknown): string {
  if (typeof value === 'string' && value !== '' && escapeLine(value) === value) return value
  if (value === undefined) return ''
  return jsonLine(value)
}

/**
 * Formats a value that is printed by itself. A string stays as it is if it has no control characters other than line
 * breaks and tabs. Anything else becomes JSON, which is indented if it is longer than 80 characters.
 */
export function readable(value: unknown): string {
  if (typeof value === 'string' && escapeText(value) === value) return value
  const json = toJson(value)
  const short = JSON.stringify(json)
  return escapeText(short.length <= 80 ? short : JSON.stringify(json, undefined, 2))
}

export interface Column<Row> {
  readonly title: string
  readonly cell: (row: Row) => string
  /** This column may be cut to make the table fit. Only the first such column is cut. */
  readonly flexible?: boolean | undefined
}

/** A table. If it is wider than `width`, the flexible column is cut; cut cells end in `…`. */
export function table<Row>(
  rows: readonly Row[],
  columns: readonly Column<Row>[],
  width: number,
  color = false,
): string {
  const cells = rows.map((row) => columns.map(({ cell }) => escapeLine(cell(row))))
  const widths = columns.map(({ title }, at) =>
    cells.reduce((widest, row) => Math.max(widest, row[at]!.length), title.length),
  )
  const flexible = columns.findIndex((column) => column.flexible === true)
  // By how many characters the table is too wide. Two spaces separate the columns, and none follow the last column.
  const over = widths.reduce((sum, columnWidth) => sum + columnWidth + 2, -2) - width
  if (flexible >= 0 && over > 0) widths[flexible] = Math.max(NARROW, widths[flexible]! - over)
  const line = (row: readonly string[]): string =>
    row
      .map((cell, at) => cut(cell, widths[at]!).padEnd(widths[at]!))
      .join('  ')
      .trimEnd()
  const head = line(columns.map(({ title }) => title))
  return [bold(head, color), ...cells.map(line)].join('\n')
}

const cut = (cell: string, width: number): string =>
  cell.length <= width ? cell : `${cell.slice(0, Math.max(0, width - 1))}…`

/**
 * Formats names and their values in two columns. If a value has several lines, they are all indented to the second
 * column, so that none of them looks like a name.
 */
export function facts(pairs: readonly (readonly [name: string, value: string])[]): string {
  const width = Math.max(...pairs.map(([name]) => name.length))
  const indented = (value: string): string => value.replaceAll('\n', `\n${' '.repeat(width + 2)}`)
  return pairs.map(([name, value]) => `${name.padEnd(width)}  ${indented(value)}`.trimEnd()).join('\n')
}

/** Formats a duration for people, such as `12.5s` or `1h 3m`. */
export function duration(seconds: number): string {
  if (seconds < 60) return `${Math.round(seconds * 10) / 10}s`
  const minutes = Math.floor(seconds / 60)
  if (minutes < 60) return `${minutes}m ${Math.floor(seconds % 60)}s`
  const hours = Math.floor(minutes / 60)
  return hours < 48 ? `${hours}h ${minutes % 60}m` : `${Math.floor(hours / 24)}d ${hours % 24}h`
}
