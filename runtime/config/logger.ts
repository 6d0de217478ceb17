/**
 * `log.logger`: the application's own logger. It exists only in code: no data file and no variable can set it, no schema
 * describes it, and it is never printed.
 */
import type { Logger } from 'pino'
import { isPlainObject, sourceOf, valueAt, type Layer, type Tree } from './load/layers.ts'
import { listed } from './options.ts'
import { describe, placeOf, type Problem } from './validate/problems.ts'

const KEYS = ['log', 'logger']
const METHODS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'child'] as const

export interface GivenLogger {
  readonly logger: Logger | undefined
  readonly problems: readonly Problem[]
  readonly warnings: readonly string[]
}

export function loggerIn(values: Tree, sources: ReadonlyMap<string, Layer>): GivenLogger {
  const logger = valueAt(values, KEYS)
  if (logger === undefined) return { logger: undefined, problems: [], warnings: [] }
  if (!isLogger(logger)) {
    const path = placeOf('log.logger', sourceOf(sources, 'log.logger'))
    const message = `expected a pino logger, found ${foundFor(logger)}`
    return { logger: undefined, problems: [{ path, message }], warnings: [] }
  }
  const ignored = ['log.level', 'log.format'].filter((path) => sources.has(path))
  const warnings =
    ignored.length === 0 ? [] : [`${ignored.join(' and ')}: without effect, since log.logger has its own`]
  return { logger, problems: [], warnings }
}

/** The error for a logger names its missing method; data without any method comes from a file, which cannot have one. */
function foundFor(value: unknown): string {
  const missing = METHODS.filter((name) => !hasMethod(value, name))
  if (missing.length < METHODS.length) return `one without ${listed(missing, 'and')}`
  return `${describe(value)}. Only code can give one: a config in TypeScript or JavaScript, or open()`
}

/** A copy of the options without it, for code that reads options by their schema. */
export function withoutLogger(values: Tree): Tree {
  const { log } = values
  if (!isPlainObject(log) || !Object.hasOwn(log, 'logger')) return values
  const { logger: _, ...rest } = log
  return { ...values, log: rest }
}

/** Accepts a logger of any copy of pino: the application may have another one than this package. */
function isLogger(value: unknown): value is Logger {
  return METHODS.every((name) => hasMethod(value, name))
}

const hasMethod = (value: unknown, name: string): boolean =>
  typeof value === 'object' &&
  value !== null &&
  typeof (value as Record<string, unknown>)[name] === 'function'
