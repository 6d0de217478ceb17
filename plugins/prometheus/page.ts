/**
 * Writes metric families in a format for Prometheus: the text format 0.0.4, or OpenMetrics 1.0. They differ in the
 * names of counters in comments, in the format of bounds, and in the last line.
 */
import type { Family } from './family.ts'
import { BOUNDS, ENDS, type Exemplar, type Exemplars, type Timings } from './histograms.ts'

export type Format = 'text' | 'openmetrics'

export const CONTENT_TYPES = {
  text: 'text/plain; version=0.0.4; charset=utf-8',
  openmetrics: 'application/openmetrics-text; version=1.0.0; charset=utf-8',
} as const satisfies Record<Format, string>

/** Formats labels for the text between the braces; values can contain any characters. */
export function labelled(names: readonly string[], values: readonly string[]): string {
  return names.map((name, at) => `${name}="${escaped(values[at]!)}"`).join(',')
}

const escaped = (value: string): string =>
  value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')

/** A histogram with its own bounds. */
interface Buckets {
  readonly bounds: readonly number[]
  /** By bucket, not cumulative; the last one is for values above the last bound. */
  readonly counts: readonly number[]
  readonly sum: number
}

export class Page {
  readonly #format: Format
  /** The label `le` of each bucket. */
  readonly #bounds: readonly string[]
  #text = ''
  #name = ''
  /** Number of samples on the page. */
  samples = 0

  constructor(format: Format) {
    this.#format = format
    this.#bounds = BOUNDS.map((bound) => this.#float(bound))
  }

  /** Begins a family: the following samples belong to it. */
  family({ name, type, help }: Family): this {
    this.#name = name
    const named =
      this.#format === 'openmetrics' && type === 'counter' ? name.slice(0, -'_total'.length) : name
    // Only OpenMetrics escapes quotation marks here.
    const text = this.#format === 'openmetrics' ? escaped(help) : help.replaceAll('\\', '\\\\')
    this.#text += `# HELP ${named} ${text}\n# TYPE ${named} ${type}\n`
    return this
  }

  /** @param labels the result of `labelled`. */
  add(value: number, labels = ''): this {
    this.#line('', labels, value)
    return this
  }

  /** Writes one histogram of all these timings, in seconds. Only OpenMetrics supports exemplars. */
  histogram(timings: readonly Timings[], labels = '', exemplars?: Exemplars): this {
    const lead = labels === '' ? '' : `${labels},`
    const counts = cumulative(timings)
    const exemplarAt = (bucket: number): Exemplar | undefined =>
      this.#format === 'openmetrics' ? exemplars?.of(timings, bucket) : undefined
    for (let at = 0; at < BOUNDS.length; at++) {
      this.#line('_bucket', `${lead}le="${this.#bounds[at]}"`, counts[at]!, exemplarAt(at))
    }
    let sumMs = 0
    let total = 0
    for (const one of timings) {
      sumMs += one.sumMs
      total += one.total
    }
    this.#line('_bucket', `${lead}le="+Inf"`, total, exemplarAt(BOUNDS.length))
    this.#line('_sum', labels, sumMs / 1000)
    this.#line('_count', labels, total)
    return this
  }

  sizes({ bounds, counts, sum }: Buckets, labels: string): this {
    const lead = labels === '' ? '' : `${labels},`
    let total = 0
    for (const [at, bound] of bounds.entries()) {
      total += counts[at]!
      this.#line('_bucket', `${lead}le="${this.#float(bound)}"`, total)
    }
    total += counts[bounds.length]!
    this.#line('_bucket', `${lead}le="+Inf"`, total)
    this.#line('_sum', labels, sum)
    this.#line('_count', labels, total)
    return this
  }

  quantiles(quantiles: readonly (readonly [quantile: number, value: number])[], labels = ''): this {
    const lead = labels === '' ? '' : `${labels},`
    for (const [quantile, value] of quantiles) {
      this.#line('', `${lead}quantile="${this.#float(quantile)}"`, value)
    }
    return this
  }

  /** Sum and count of a summary, in addition to its quantiles. */
  totals(sum: number, count: number, labels = ''): this {
    this.#line('_sum', labels, sum)
    this.#line('_count', labels, count)
    return this
  }

  end(): string {
    return this.#format === 'openmetrics' ? `${this.#text}# EOF\n` : this.#text
  }

  #line(suffix: string, labels: string, value: number, exemplar?: Exemplar): void {
    this.samples++
    const braces = labels === '' ? '' : `{${labels}}`
    const exemplarSuffix = exemplar === undefined ? '' : exemplarText(exemplar)
    this.#text += `${this.#name}${suffix}${braces} ${numberText(value)}${exemplarSuffix}\n`
  }

  /** OpenMetrics requires a decimal point or an exponent in floats. */
  #float(value: number): string {
    const text = String(value)
    return this.#format === 'openmetrics' && !/[.e]/.test(text) ? `${text}.0` : text
  }
}

/** For each bound, the number of observations at or below it. */
function cumulative(timings: readonly Timings[]): Float64Array {
  const counts = new Float64Array(BOUNDS.length)
  for (const { counts: slots } of timings) {
    if (slots === undefined) continue
    let slot = 0
    let total = 0
    for (let at = 0; at < BOUNDS.length; at++) {
      for (; slot < ENDS[at]!; slot++) total += slots[slot]!
      counts[at]! += total
    }
  }
  return counts
}

function exemplarText({ trace, ms, atMs }: Exemplar): string {
  const [, traceId, spanId] = trace.split('-')
  return ` # {trace_id="${traceId}",span_id="${spanId}"} ${ms / 1000} ${atMs / 1000}`
}

const numberText = (value: number): string =>
  Number.isFinite(value) ? String(value) : value > 0 ? '+Inf' : value < 0 ? '-Inf' : 'NaN'

/**
 * Selects the format by the `Accept` header. OpenMetrics is used only if the client names it, because other readers
 * know only the older text format.
 */
export function formatFor(accept: string | undefined): Format {
  let text = 0
  let openmetrics = 0
  for (const range of (accept ?? '').toLowerCase().split(',')) {
    const [type = '', ...parameters] = range.split(';').map((part) => part.trim())
    const qualityText = parameters.find((parameter) => parameter.startsWith('q='))
    const quality = qualityText === undefined ? 1 : Number(qualityText.slice(2))
    if (!(quality > 0 && quality <= 1)) continue
    if (type === 'application/openmetrics-text') openmetrics = Math.max(openmetrics, quality)
    else if (type === 'text/plain') text = Math.max(text, quality)
  }
  return openmetrics > 0 && openmetrics >= text ? 'openmetrics' : 'text'
}
