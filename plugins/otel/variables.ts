/**
 * Reads the environment variables of OpenTelemetry by the rules of its specification: an empty value is unset, case does
 * not matter in booleans and enums, and an invalid value causes a warning and is ignored. The SDK's packages read only
 * some of the variables themselves, and report invalid values to a logger that is off by default.
 */
import { readFileSync } from 'node:fs'
import type { Log } from '../../engine/plugin.ts'

/** Largest integer of the specification, and longest delay of a timer, in milliseconds. */
const MAX_INTEGER = 2 ** 31 - 1
/** A day stands for no time limit. gRPC rounds deadlines up, so one near the largest integer would overflow a timer. */
const NO_LIMIT_MS = 86_400_000

export type Signal = 'traces' | 'metrics'

/** Reads a setting of OTLP exporters: the variable for one signal wins over the one for all. */
export function otlpSetting<T>(
  signal: Signal,
  setting: string,
  read: (name: string) => T | undefined,
): T | undefined {
  return (
    read(`OTEL_EXPORTER_OTLP_${signal.toUpperCase()}_${setting}`) ?? read(`OTEL_EXPORTER_OTLP_${setting}`)
  )
}

/** Each reader returns undefined if the variable is unset or invalid. */
export class Variables {
  readonly #log: Pick<Log, 'warn'>
  readonly #ignored = new Set<string>()
  readonly #warnings = new Set<string>()

  constructor(log: Pick<Log, 'warn'>) {
    this.#log = log
  }

  text(name: string): string | undefined {
    return process.env[name]?.trim() || undefined
  }

  /** @param parse returns undefined for an invalid value. */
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

  oneOf<const T extends string>(name: string, known: readonly T[]): T | undefined {
    return this.parsed(name, anyOf(known), (text) => known.find((each) => each === text.toLowerCase()))
  }

  /** The known items of a comma-separated list, each once; undefined if there are none. */
  listOf<const T extends string>(name: string, known: readonly T[]): T[] | undefined {
    const items = new Set((this.text(name) ?? '').split(',').map((item) => item.trim().toLowerCase()))
    items.delete('')
    const found = known.filter((each) => items.delete(each))
    for (const item of items)
      this.warn(`${name}: ${JSON.stringify(item)} is ignored: expected ${anyOf(known)}`)
    return found.length === 0 ? undefined : found
  }

  isTrue(name: string): boolean {
    return this.oneOf(name, ['true', 'false']) === 'true'
  }

  integer(name: string, minimum = 0): number | undefined {
    return this.parsed(name, `an integer from ${minimum} to ${MAX_INTEGER}`, (text) =>
      /^\d+$/.test(text) && Number(text) >= minimum && Number(text) <= MAX_INTEGER ? Number(text) : undefined,
    )
  }

  /** In milliseconds; 0 in the variable means no limit. */
  timeout(name: string): number | undefined {
    const found = this.integer(name)
    return found === undefined ? undefined : Math.min(found || NO_LIMIT_MS, NO_LIMIT_MS)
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

  /** Logs each text once: both signals read the variables that they share. */
  warn(text: string): void {
    if (this.#warnings.has(text)) return
    this.#warnings.add(text)
    this.#log.warn(text)
  }

  /**
   * Runs a constructor of the SDK while the invalid variables are unset: it would read them again, and use them or
   * throw. They are restored before any other code runs.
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

const anyOf = (known: readonly string[]): string => `${known.slice(0, -1).join(', ')} or ${known.at(-1)}`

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
