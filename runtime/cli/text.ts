/**
 * Text for terminals: tables, readable values, colours if enabled. Stored data may contain anything, so its control
 * characters are escaped.
 */
import * as util from 'node:util'
import { escapeLine, escapeText } from '../../engine/helpers/control-characters.ts'
import { toJson } from '../../core/codec/tagged-json.ts'

const NARROW = 20

/** Whether this stream gets colours: FORCE_COLOR, then NO_COLOR, then whether it is a terminal. */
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

/** A value as one line of JSON, for every reader of lines. */
export const jsonLine = (value: unknown): string => escapeLine(JSON.stringify(toJson(value)))

/** For a table cell: plain strings unchanged, everything else as JSON in one line. */
export function inCell(value: unknown): string {
  if (typeof value === 'string' && value !== '' && escapeLine(value) === value) return value
  if (value === undefined) return ''
  return jsonLine(value)
}

/** For a value that is printed alone: line breaks and tabs are kept. */
export function readable(value: unknown): string {
  if (typeof value === 'string' && escapeText(value) === value) return value
  const json = toJson(value)
  const short = JSON.stringify(json)
  return escapeText(short.length <= 80 ? short : JSON.stringify(json, undefined, 2))
}

export interface Column<Row> {
  readonly title: string
  readonly cell: (row: Row) => string
  /** May be cut to make the table fit. */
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
  const over = widths.reduce((sum, one) => sum + one + 2, -2) - width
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

/** One line for each name and its value. Further lines of a value are indented, so that none looks like a name. */
export function facts(pairs: readonly (readonly [name: string, value: string])[]): string {
  const width = Math.max(...pairs.map(([name]) => name.length))
  const indented = (value: string): string => value.replaceAll('\n', `\n${' '.repeat(width + 2)}`)
  return pairs.map(([name, value]) => `${name.padEnd(width)}  ${indented(value)}`.trimEnd()).join('\n')
}

/** `1h 3m`, `12.5s`: for people. */
export function duration(seconds: number): string {
  if (seconds < 60) return `${Math.round(seconds * 10) / 10}s`
  const minutes = Math.floor(seconds / 60)
  if (minutes < 60) return `${minutes}m ${Math.floor(seconds % 60)}s`
  const hours = Math.floor(minutes / 60)
  return hours < 48 ? `${hours}h ${minutes % 60}m` : `${Math.floor(hours / 24)}d ${hours % 24}h`
}
