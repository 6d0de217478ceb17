/**
 * Reads the `OTEL_*` environment variables with which operators configure OpenTelemetry. The packages of the
 * OpenTelemetry SDK read only some of these variables themselves. They also report invalid values to a logger that is
 * off by default, so an operator would not notice a typing error.
 *
 * This file follows the rules of the OpenTelemetry specification. An empty variable counts as unset, and case does not
 * matter in booleans and enums. An invalid value is ignored, and a warning goes to the node's log.
 */
import { readFileSync } from 'node:fs'
import type { Log } from '../../engine/plugin.ts'

/** The largest integer that the specification allows. It is also the longest delay of a Node.js timer, in ms. */
const MAX_INTEGER = 2 ** 31 - 1
/**
 * One day, which is used as the timeout when a variable asks for no time limit. `MAX_INTEGER` would not do, because
 * gRPC rounds deadlines up, and the rounded delay would be too long for a timer.
 */
const NO_LIMIT_MS = 86_400_000

/** OpenTelemetry's word for a kind of telemetry data. */
export type Signal = 'traces' | 'metrics'

/**
 * Reads a setting for OTLP, the protocol that sends the data to a collector. The variable for one signal wins over the
 * general one. For example, the variable that ends in "OTLP_TRACES_TIMEOUT" wins over that ending in "OTLP_TIMEOUT".
 */
export function otlpSetting<T>(
  signal: Signal,
  setting: string,
  read: (name: string) => T | undefined,
): T | undefined {
  return (
    read(`OTEL_EXPORTER_OTLP_${signal.toUpperCase()}_${setting}`) ?? read(`OTEL_EXPORTER_OTLP_${setting}`)
  )
}

/**
 * Has a method to read each type of variable. These methods return undefined if the variable is unset or invalid,
 * except for `isTrue`, which returns false.
 */
export class Variables {
  readonly #log: Pick<Log, 'warn'>
  /** The names of the variables that were found to be invalid. */
  readonly #ignored = new Set<string>()
  readonly #warnings = new Set<string>()

  constructor(log: Pick<Log, 'warn'>) {
    this.#log = log
  }

  text(name: string): string | undefined {
    return process.env[name]?.trim() || undefined
  }

  /**
   * Reads a variable and converts its text with `parse`.
   *
   * @param expected describes the valid values, for the warning.
   * @param parse returns undefined for an invalid value.
   */
  parsed<T>(name: string, expected: string, parse: (text: string) => T | undefined): T | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    return parse(text) ?? this.#ignore(name, `found ${JSON.stringify(text)}, expected ${expected}`)
  }

  /** Like `parsed`, but the warning leaves out the value, which may contain a password or a key. */
  secret<T>(name: string, expected: string, parse: (text: string) => T | undefined): T | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    return parse(text) ?? this.#ignore(name, `expected ${expected}`)
  }

  oneOf<const T extends string>(name: string, choices: readonly T[]): T | undefined {
    return this.parsed(name, anyOf(choices), (text) =>
      choices.find((choice) => choice === text.toLowerCase()),
    )
  }

  /**
   * Reads a comma-separated list. Returns the items that are in `choices`, in the order of `choices` and without
   * duplicates, or undefined if there are none. Each unknown item causes a warning.
   */
  listOf<const T extends string>(name: string, choices: readonly T[]): T[] | undefined {
    const items = new Set((this.text(name) ?? '').split(',').map((item) => item.trim().toLowerCase()))
    items.delete('')
    const selection = choices.filter((choice) => items.delete(choice))
    for (const item of items)
      this.warn(`${name}: ${JSON.stringify(item)} is ignored: expected ${anyOf(choices)}`)
    return selection.length === 0 ? undefined : selection
  }

  isTrue(name: string): boolean {
    return this.oneOf(name, ['true', 'false']) === 'true'
  }

  integer(name: string, minimum = 0): number | undefined {
    return this.parsed(name, `an integer from ${minimum} to ${MAX_INTEGER}`, (text) =>
      /^\d+$/.test(text) && Number(text) >= minimum && Number(text) <= MAX_INTEGER ? Number(text) : undefined,
    )
  }

  /** Reads a timeout in milliseconds, and caps it at one day. The value 0 means "no limit", and also gives one day. */
  timeout(name: string): number | undefined {
    const timeoutMs = this.integer(name)
    return timeoutMs === undefined ? undefined : Math.min(timeoutMs || NO_LIMIT_MS, NO_LIMIT_MS)
  }

  ratio(name: string): number | undefined {
    return this.parsed(name, 'a number from 0 to 1', (text) =>
      Number(text) >= 0 && Number(text) <= 1 ? Number(text) : undefined,
    )
  }

  /** The contents of the file that the variable names. */
  file(name: string): Buffer | undefined {
    const path = this.text(name)
    try {
      return path === undefined ? undefined : readFileSync(path)
    } catch (error) {
      return this.#ignore(name, (error as Error).message)
    }
  }

  /** Logs a warning, unless it was logged before. Traces and metrics share some variables, so those are read twice. */
  warn(text: string): void {
    if (this.#warnings.has(text)) return
    this.#warnings.add(text)
    this.#log.warn(text)
  }

  /**
   * Calls `create` while the invalid variables are temporarily removed from `process.env`. Use it around the SDK's
   * constructors, which read the variables themselves and would use an invalid value or throw. The call is synchronous,
   * so no other code finds the variables missing.
   */
  withoutIgnored<R>(create: () => R): R {
    const hidden = [...this.#ignored].map((name) => [name, process.env[name]] as const)
    for (const [name] of hidden) delete process.env[name]
    try {
      return create()
    } finally {
      for (const [name, text] of hidden) if (text !== undefined) process.env[name] = text
    }
  }

  #ignore(name: string, reason: string): undefined {
    this.#ignored.add(name)
    this.warn(`${name} is ignored: ${reason}`)
    return undefined
  }
}

const anyOf = (choices: readonly string[]): string =>
  `${choices.slice(0, -1).join(', ')} or ${choices.at(-1)}`

/** Parses `key=value,other=value` with percent-encoded parts; undefined if the text has another form. */
export function parsePairs(text: string): [key: string, value: string][] | undefined {
  const pairs: [string, string][] = []
  for (const item of text.split(',')) {
    if (item.trim() === '') continue
    const [, key, value] = /^\s*([^=\s][^=]*)=(.*)$/s.exec(item) ?? []
    if (key === undefined || value === undefined) return undefined
    try {
      pairs.push([decodeURIComponent(key.trim()), decodeURIComponent(value.trim())])
    } catch {
      return undefined
    }
  }
  return pairs
}
