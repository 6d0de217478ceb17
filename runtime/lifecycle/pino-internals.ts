/**
 * Reads the serializers and the formatter of an application's logger. A child logger that sets its own replaces those
 * of its parent, so Concord has to call the application's functions itself. pino has no getters for them.
 *
 * This is the only file that depends on pino's internals. After an upgrade of pino,
 * test/runtime/lifecycle/own-logger.test.ts shows whether they are still the same.
 */
import type { Logger, LoggerOptions } from 'pino'

/** These symbols are in the global registry, so they also work for a logger from another copy of pino. */
const SERIALIZERS = Symbol.for('pino.serializers')
const FORMATTERS = Symbol.for('pino.formatters')

interface PinoLogger extends Logger {
  readonly [SERIALIZERS]?: LoggerOptions['serializers']
  readonly [FORMATTERS]?: LoggerOptions['formatters']
}

export const errorSerializerOf = (logger: PinoLogger): ((error: unknown) => unknown) | undefined =>
  logger[SERIALIZERS]?.['err']

export const lineFormatterOf = (logger: PinoLogger): ((fields: Record<string, unknown>) => object) =>
  logger[FORMATTERS]?.log ?? ((fields) => fields)

/** Returns the names of the fields for which the application has written a serializer. */
export const fieldsWithCustomSerializer = (logger: PinoLogger): string[] =>
  Object.entries(logger[SERIALIZERS] ?? {})
    .filter(([, serializer]) => typeof serializer === 'function' && !isStandardSerializer(serializer))
    .map(([name]) => name)

/**
 * Recognizes pino's standard serializer, which every logger has by default, and which logs all fields of an error.
 * Comparing functions or their names would not work, because it may come from another copy of pino, or be minified.
 * But its source always assigns the field `raw`.
 */
const isStandardSerializer = (serializer: unknown): boolean => /\.raw ?=/.test(String(serializer))
