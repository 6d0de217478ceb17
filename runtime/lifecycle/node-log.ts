/**
 * The log of one node, based on pino: on stderr as JSON or as text, or through a logger of the application.
 * There is no global logger: code that logs gets one as an argument.
 *
 * Fields are redacted, as redaction.ts describes. Messages are not searched: put variable data into fields. Messages and
 * texts in fields are cut at 8192 characters.
 */
import { isatty } from 'node:tty'
import {
  pino,
  stdSerializers,
  type DestinationStream,
  type Level,
  type Logger,
  type LoggerOptions,
} from 'pino'
import { escapeLine, escapeText } from '../../engine/helpers/control-characters.ts'
import { discardPromise } from '../../core/base/guards.ts'
import { boundMessage } from '../../core/base/quote.ts'
import { loggedError } from './logged-error.ts'
import { isError, redact, redactField } from './redaction.ts'
import { STDERR, stderrLog } from './stderr-log.ts'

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
  /** Whether the node runs in simulated time. `flush` then does not wait, because real I/O would disturb the simulation. */
  readonly isSimulated?: boolean | undefined
  /** Returns additional fields for the current line, such as the ids of a trace. */
  readonly about?: (() => object | undefined) | undefined
}

export interface NodeLog {
  readonly log: Logger
  /**
   * Waits a short time until stderr has taken all lines, or flushes the application's logger. Called when a node ends,
   * because the application may then end its process by a signal, which runs no listener for the exit. Never rejects.
   */
  flush(): Promise<void>
}

/** Whether a log on stderr is text; otherwise it is JSON. */
export const isTextOnStderr = (format: LogOptions['format']): boolean =>
  format === 'text' || (format === 'auto' && isatty(STDERR))

export function createLog(options: LogOptions): NodeLog {
  const { node, level = 'info', format = 'auto', logger, destination, about } = options
  if (logger !== undefined) {
    const whole = serializedFields(logger)
    const child = logger.child(
      { node },
      { serializers: serializersFor(whole, logger), formatters: formattersFor(whole, logger) },
    )
    return { log: shielded(child, about, whole), flush: attempted(() => logger.flush?.()) }
  }
  const isText = destination === undefined ? isTextOnStderr(format) : format === 'text'
  // Messages and fields may contain text of users and of untrusted peers.
  const hooks = { streamWrite: isText ? textOf : escapeText }
  const stderr = stderrLog()
  const log = pino({ serializers: serializersFor([]), level, base: { node }, hooks }, destination ?? stderr)
  const waits = level !== 'silent' && options.isSimulated !== true
  return { log: shielded(log, about, []), flush: async () => (waits ? stderr.drained() : undefined) }
}

/** Where a logger of any copy of pino keeps its serializers and its formatters. */
const SERIALIZERS = Symbol.for('pino.serializers')
const FORMATTERS = Symbol.for('pino.formatters')

type Serializers = NonNullable<LoggerOptions['serializers']>

const serializersOf = (logger?: Logger): Serializers =>
  (logger as { [SERIALIZERS]?: Serializers } | undefined)?.[SERIALIZERS] ?? {}

/**
 * Returns the names of the fields for which the application has a serializer of its own. Such a serializer gets the whole
 * error, so this list is called `whole` wherever it is passed on.
 *
 * pino's standard serializer does not count, because every logger has it by default, and it logs all fields of an error.
 * It may come from another copy of pino, or be minified, so it is recognized by the field `raw` that it sets.
 */
const serializedFields = (logger: Logger): string[] =>
  Object.entries(serializersOf(logger)).flatMap(([name, serializer]) =>
    typeof serializer === 'function' && !/\.raw ?=/.test(String(serializer)) ? name : [],
  )

/** Redacts each line once more before the logger's own formatter gets it, because a mixin or a hook may have added fields. */
function formattersFor(whole: readonly string[], logger: Logger): { log(fields: object): object } {
  const formatters = (logger as { [FORMATTERS]?: LoggerOptions['formatters'] })[FORMATTERS]
  const format = formatters?.log ?? ((fields: object) => fields)
  return { log: (fields) => format(redact(fields, whole)) }
}

/** Serializes the field `err` by the logger's own serializer, which may mask parts of it. */
function serializersFor(whole: readonly string[], logger?: Logger): Serializers {
  const serializer = serializersOf(logger)['err']
  return { err: (error: unknown) => redactField(loggedError(error, serializer), whole.includes('err')) }
}

const LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal']

/**
 * Returns a logger that redacts all fields and bindings, and then passes them to `log`. So the formatters, serializers and
 * hooks of the application still run, and never see a secret. `log` itself is not changed, because pino replaces its
 * methods whenever a level is set.
 */
function shielded(log: Logger, about: LogOptions['about'], whole: readonly string[]): Logger {
  const shield = Object.create(log, {
    level: {
      get: () => log.level,
      set(level: string) {
        log.level = level
      },
    },
  }) as Record<string, unknown>
  shield['child'] = (bindings: object, options?: object) =>
    shielded(log.child(redact(bindings, whole), options), about, whole)
  shield['setBindings'] = (bindings: object) => log.setBindings(redact(bindings, whole))
  // The application's logger may have further levels of its own.
  for (const level of new Set([...LEVELS, ...Object.keys(log.levels?.values ?? {})]) as Set<Level>) {
    shield[level] = (...line: Parameters<Logger['info']>): void => {
      try {
        if (!(log.isLevelEnabled?.(level) ?? true)) return
        const fields = about?.()
        const safe = line.map((argument, index) => safeArgument(argument, index, whole)) as typeof line
        // The application's logger may wrap pino's methods in async functions.
        discardPromise(log[level](...(fields === undefined ? safe : beside(redact(fields), safe))))
      } catch {
        // A broken stream, or an error whose getters throw, must not make a node fail. There is no other place to report
        // it, so the line is dropped.
      }
    }
  }
  return shield as unknown as Logger
}

/** Redacts errors, and the first argument of a log call, which has the fields. The others form the message, and are cut. */
function safeArgument(argument: unknown, index: number, whole: readonly string[]): unknown {
  if (typeof argument === 'string') return boundMessage(argument)
  if (isError(argument)) return redactField(argument, index === 0 && whole.includes('err'))
  if (index > 0 || typeof argument !== 'object' || argument === null) return argument
  // pino logs a summary of an HTTP request or response, but would not recognize a copy of one.
  if ('setHeader' in argument) return redact(stdSerializers.mapHttpResponse(argument as never))
  if ('socket' in argument && 'headers' in argument)
    return redact(stdSerializers.mapHttpRequest(argument as never))
  return redact(argument, whole)
}

/** Adds fields to the arguments of a log call: a message, or an error or fields followed by a message. */
function beside(fields: object, line: Parameters<Logger['info']>): Parameters<Logger['info']> {
  const [first, ...rest] = line as [unknown, ...unknown[]]
  if (typeof first !== 'object' || first === null) return [fields, ...line] as never
  return [first instanceof Error ? { ...fields, err: first } : { ...fields, ...first }, ...rest] as never
}

const attempted = (flush: () => void) => async (): Promise<void> => {
  try {
    flush()
  } catch {
    // As for a line that cannot be written: buffered lines are lost.
  }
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
