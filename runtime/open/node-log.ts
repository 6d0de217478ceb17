/**
 * The log of one node, based on pino: on stderr as JSON or as text, or through a logger of the application.
 * There is no global logger: code that logs gets one as an argument.
 *
 * Fields whose names indicate a value of the store, a token or a secret are redacted at any depth. Messages are
 * not searched: put variable data into fields. Messages and texts in fields are cut at 8192 characters.
 */
import { isatty } from 'node:tty'
import { pino, type DestinationStream, type Level, type Logger, type LoggerOptions } from 'pino'
import { escapeLine, escapeText } from '../../core/base/control-characters.ts'
import { discardPromise } from '../../core/base/guards.ts'
import { boundMessage } from '../../core/base/quote.ts'
import { loggedError } from './logged-error.ts'

export interface LogOptions {
  /** The name of the node, for every line. */
  readonly node: string
  /** Default `info`. Ignored when `logger` is given. */
  readonly level?: Level | 'silent' | undefined
  /** `auto`, the default: text on a terminal, JSON elsewhere. Ignored when `logger` is given. */
  readonly format?: 'auto' | 'json' | 'text' | undefined
  /** The application's own pino logger; Concord's lines go through a child of it. */
  readonly logger?: Logger | undefined
  /** The destination of the lines; default stderr, written asynchronously. */
  readonly destination?: DestinationStream | undefined
  /** Returns additional fields for the current line, such as the ids of a trace. */
  readonly about?: (() => object | undefined) | undefined
}

export interface NodeLog {
  readonly log: Logger
  /** Writes buffered lines; called when a node ends. */
  flush(): void
}

const STDERR = 2

/** Whether a log on stderr is text; otherwise it is JSON. */
export const isTextOnStderr = (format: LogOptions['format']): boolean =>
  format === 'text' || (format === 'auto' && isatty(STDERR))

export function createLog(options: LogOptions): NodeLog {
  const { node, level = 'info', format = 'auto', logger, destination, about } = options
  if (logger !== undefined) {
    return { log: shielded(logger.child({ node }, shaping), about), flush: attempted(() => logger.flush?.()) }
  }
  const isText = destination === undefined ? isTextOnStderr(format) : format === 'text'
  const background = destination ?? pino.destination({ dest: STDERR, sync: false })
  // Messages and fields may contain text of users and of untrusted peers.
  const hooks = { streamWrite: isText ? textOf : escapeText }
  const log = pino({ ...shaping, level, base: { node }, hooks }, background)
  return {
    log: shielded(log, about),
    flush: attempted(() => {
      if ('flushSync' in background && typeof background.flushSync === 'function') background.flushSync()
    }),
  }
}

const shaping = {
  formatters: { log: redact, bindings: redact },
  serializers: { err: (error: unknown) => redact(loggedError(error)) },
} satisfies Pick<LoggerOptions, 'formatters' | 'serializers'>

/** pino does not pass the bindings of children through the formatter; all of them inherit this `child`. */
function shielded(log: Logger, about: LogOptions['about']): Logger {
  // oxlint-disable-next-line typescript/unbound-method
  const { child } = log // always called with its `this`
  log.child = function redacting(this: Logger, bindings: object, options?: object) {
    return harmless(child.call(this, redact(bindings), options) as unknown as Logger, about)
  } as unknown as typeof log.child
  return harmless(log, about)
}

const LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal'] as const

/**
 * Drops lines that cannot be written: a broken stream, or an error whose getters throw, must not make a node fail.
 * There is no other place to report it.
 */
function harmless(log: Logger, about: LogOptions['about']): Logger {
  for (const level of LEVELS) {
    // oxlint-disable-next-line typescript/unbound-method
    const write = log[level] // always called with its `this`
    log[level] = function attempt(this: Logger, ...line: Parameters<Logger['info']>) {
      try {
        const fields = about?.()
        const bounded = line.map((part) =>
          typeof part === 'string' ? boundMessage(part) : part,
        ) as typeof line
        // The application's logger may wrap pino's methods in async functions.
        discardPromise(write.apply(this, fields === undefined ? bounded : beside(fields, bounded)))
      } catch {
        // The line is dropped, see above.
      }
    }
  }
  return log
}

/** Adds fields to the arguments of a log call: a message, or an error or fields followed by a message. */
function beside(fields: object, line: Parameters<Logger['info']>): Parameters<Logger['info']> {
  const [first, ...rest] = line as [unknown, ...unknown[]]
  if (typeof first !== 'object' || first === null) return [fields, ...line] as never
  return [first instanceof Error ? { ...fields, err: first } : { ...fields, ...first }, ...rest] as never
}

const attempted = (flush: () => void) => (): void => {
  try {
    flush()
  } catch {
    // As for a line that cannot be written: buffered lines are lost.
  }
}

const REDACTED = '[redacted]'
const DEPTH = 8
const SECRET_NAME =
  /^(?:value|previous|current|expected|body|cookie)$|token|secret|passw|authorization|credential|privatekey/i

/** A redacted copy. Errors are left to pino's serializer, which calls this function again. */
function redact(fields: object): Record<string, unknown> {
  return redactObject(fields, DEPTH)
}

function redactObject(fields: object, depth: number): Record<string, unknown> {
  const copy: Record<string, unknown> = {}
  for (const [name, field] of Object.entries(fields)) {
    copy[name] = SECRET_NAME.test(name) ? REDACTED : redactAny(field, depth - 1)
  }
  return copy
}

function redactAny(field: unknown, depth: number): unknown {
  if (typeof field === 'string') return boundMessage(field)
  if (typeof field !== 'object' || field === null || field instanceof Error || field instanceof Date)
    return field
  if (depth === 0) return REDACTED
  if (ArrayBuffer.isView(field) || field instanceof Map || field instanceof Set) return REDACTED
  return Array.isArray(field) ? field.map((item) => redactAny(item, depth - 1)) : redactObject(field, depth)
}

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
function textOf(json: string): string {
  const { level, time, msg = '', node = '', plugin, err, ...fields } = JSON.parse(json) as Line
  const at = new Date(time).toISOString().slice(11, 23)
  const source = plugin === undefined ? node : `${node} ${plugin}`
  const facts = Object.entries(fields).map(([name, field]) => ` ${name}=${oneLine(field)}`)
  const stack = err === undefined ? '' : `\n${indent(err.stack ?? err.message ?? '')}`
  return `${at} ${(LEVEL_NAMES[level] ?? String(level)).padEnd(5)} ${escapeLine(`${source}: ${msg}${facts.join('')}`)}${stack}\n`
}

const oneLine = (field: unknown): string =>
  typeof field === 'string' && /^[\w./:@-]+$/.test(field) ? field : JSON.stringify(field)

const indent = (text: string): string =>
  text
    .split('\n')
    .map((line) => `  ${escapeLine(line)}`)
    .join('\n')
