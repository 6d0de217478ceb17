/** Makes the log readable on a terminal, where pino's JSON is hard to follow. */
import { escapeLine } from '../../engine/helpers/control-characters.ts'

const LEVEL_NAMES: Readonly<Record<number, string>> = {
  10: 'trace',
  20: 'debug',
  30: 'info',
  40: 'warn',
  50: 'error',
  60: 'fatal',
}

interface Line {
  readonly level: number
  readonly time: number
  readonly msg?: string
  readonly node?: string
  readonly plugin?: string
  readonly err?: { readonly message?: string; readonly stack?: string }
}

/** Formats a line of pino's JSON as text: UTC time, level, source, message and fields, with an error's stack below. */
export function formatAsText(json: string): string {
  const { level, time, msg = '', node = '', plugin, err, ...fields } = JSON.parse(json) as Line
  const timeOfDay = new Date(time).toISOString().slice(11, 23)
  const levelName = LEVEL_NAMES[level] ?? String(level)
  const source = plugin === undefined ? node : `${node} ${plugin}`
  const pairs = Object.entries(fields).map(([name, field]) => ` ${name}=${formatField(field)}`)
  const text = escapeLine(`${source}: ${msg}${pairs.join('')}`)
  const stack = err === undefined ? '' : `\n${indent(err.stack ?? err.message ?? '')}`
  return `${timeOfDay} ${levelName.padEnd(5)} ${text}${stack}\n`
}

/** A single word needs no quotes. Anything else is shown as JSON. */
const formatField = (field: unknown): string =>
  typeof field === 'string' && /^[\w./:@-]+$/.test(field) ? field : JSON.stringify(field)

const indent = (text: string): string =>
  text
    .split('\n')
    .map((line) => `  ${escapeLine(line)}`)
    .join('\n')
