/**
 * Applies the rules of redaction.ts to a pino logger. Data can enter a line at three points, and each is redacted:
 *
 * 1. The arguments of a log call, and the bindings of a child. A wrapper redacts them before pino gets them. So the
 *    application's hooks, formatters and serializers still run, and never see a secret.
 * 2. The fields that a mixin or a hook of the application adds. They are redacted before its formatter gets them.
 * 3. The result of the serializer of `err`.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { type DestinationStream, type Logger, type LoggerOptions, pino, stdSerializers } from 'pino'
import { discardPromise } from '../../core/base/guards.ts'
import { boundMessage } from '../../core/base/quote.ts'
import { loggedError } from './logged-error.ts'
import { errorSerializerOf, fieldsWithCustomSerializer, lineFormatterOf } from './pino-internals.ts'
import { isError, redact, redactField } from './redaction.ts'

const STANDARD_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal']

/** Returns additional fields for the current line, such as the ids of a trace. */
type ExtraFields = (() => object | undefined) | undefined

/**
 * The names of the fields for which the application has a serializer. An error in such a field is not reduced to its
 * name, message and stack, because the serializer may need the rest.
 */
type SerializedFields = readonly string[]

/** Creates a logger that writes to `destination`. */
export function redactingPino(
  options: LoggerOptions,
  destination: DestinationStream,
  extraFields: ExtraFields,
): Logger {
  const serializers = { err: (error: unknown) => redactField(loggedError(error), 'reduced') }
  return wrap(pino({ ...options, serializers }, destination), [], extraFields)
}

/** Creates a child of the application's logger. */
export function redactingChildOf(parent: Logger, bindings: object, extraFields: ExtraFields): Logger {
  const serializedFields = fieldsWithCustomSerializer(parent)
  const serializeError = errorSerializerOf(parent)
  const errorForm = serializedFields.includes('err') ? 'whole' : 'reduced'
  const formatLine = lineFormatterOf(parent)
  const child = parent.child(bindings, {
    serializers: {
      err: (error: unknown) => redactField(loggedError(error, serializeError), errorForm),
    },
    formatters: { log: (fields) => formatLine(redact(fields, serializedFields)) },
  })
  return wrap(child, serializedFields, extraFields)
}

/**
 * Returns a logger that redacts its arguments, and passes them to `log`. `log` itself is not changed, because pino
 * replaces its methods whenever a level is set.
 */
function wrap(log: Logger, serializedFields: SerializedFields, extraFields: ExtraFields): Logger {
  function write(level: string, args: readonly unknown[]): void {
    try {
      const isEnabled = log.isLevelEnabled?.(level) ?? true
      if (!isEnabled) return
      const fields = extraFields?.()
      const redacted = args.map((argument, index) =>
        index === 0 ? redactFirstArgument(argument, serializedFields) : redactMessagePart(argument),
      )
      const line = fields === undefined ? redacted : withFields(redact(fields), redacted)
      // The application's logger may wrap pino's methods in async functions.
      discardPromise(Reflect.apply(Reflect.get(log, level), log, line))
    } catch {
      // A broken stream, or an error whose getters throw, must not make a node fail. There is no other place to report
      // it, so the line is dropped.
    }
  }

  // The wrapper inherits from `log`, so that pino's other members, and those that the application has added, still work.
  const wrapper = Object.create(log, {
    level: {
      get: () => log.level,
      set(level: string) {
        log.level = level
      },
    },
  }) as Logger
  Object.assign(wrapper, {
    child: (bindings: object, options?: object) =>
      wrap(log.child(redact(bindings, serializedFields), options), serializedFields, extraFields),
    setBindings: (bindings: object) => log.setBindings(redact(bindings, serializedFields)),
  })
  // The application's logger may have further levels of its own.
  const levels = new Set([...STANDARD_LEVELS, ...Object.keys(log.levels?.values ?? {})])
  for (const level of levels) Object.assign(wrapper, { [level]: (...args: unknown[]) => write(level, args) })
  return wrapper
}

/** The first argument of a log call is the message, an error, or an object of fields. */
function redactFirstArgument(argument: unknown, serializedFields: SerializedFields): unknown {
  if (typeof argument !== 'object' || argument === null) return redactMessagePart(argument)
  if (isError(argument)) return redactField(argument, serializedFields.includes('err') ? 'whole' : 'reduced')
  // pino logs a summary of an HTTP request or response, but would not recognize a copy of one.
  if (isHttpResponse(argument)) return redact(stdSerializers.mapHttpResponse(argument))
  if (isHttpRequest(argument)) return redact(stdSerializers.mapHttpRequest(argument))
  return redact(argument, serializedFields)
}

const isHttpResponse = (object: object): object is ServerResponse => 'setHeader' in object
const isHttpRequest = (object: object): object is IncomingMessage => 'socket' in object && 'headers' in object

/** Handles the message, or a value for one of its placeholders. */
function redactMessagePart(argument: unknown): unknown {
  if (typeof argument === 'string') return boundMessage(argument)
  return isError(argument) ? redactField(argument, 'reduced') : argument
}

/** Adds fields to the arguments of a log call. The call's own fields take precedence. */
function withFields(fields: object, args: readonly unknown[]): unknown[] {
  const [first, ...rest] = args
  if (typeof first !== 'object' || first === null) return [fields, ...args]
  // Not `isError`: this is the test by which pino itself moves a first argument into the field `err`.
  if (first instanceof Error) return [{ ...fields, err: first }, ...rest]
  return [{ ...fields, ...first }, ...rest]
}
