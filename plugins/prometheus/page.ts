/**
 * Builds the text that Prometheus fetches from `/metrics`, here called a page. A page lists metric families. Each
 * family has two header lines, followed by one line for each sample, which is a value with its labels:
 *
 *     # HELP concord_raft_members Number of members by role.
 *     # TYPE concord_raft_members gauge
 *     concord_raft_members{role="voter"} 3
 *
 * There are two formats: the Prometheus text format 0.0.4, and OpenMetrics 1.0. OpenMetrics leaves `_total` out of a
 * counter's header lines, writes the bound 1 as `1.0`, and ends with `# EOF`. It also allows exemplars. An exemplar
 * follows the count of a histogram's bucket, and names the trace of one call that fell into the bucket.
 */
import type { Family } from './family.ts'
import { BOUNDS, ENDS, type Exemplar, type Exemplars, type Timings } from './histograms.ts'

export type Format = 'text' | 'openmetrics'

export const CONTENT_TYPES = {
  text: 'text/plain; version=0.0.4; charset=utf-8',
  openmetrics: 'application/openmetrics-text; version=1.0.0; charset=utf-8',
} as const satisfies Record<Format, string>

/** Formats labels as they appear between the braces: `role="voter"`. Values are escaped, so any text is allowed. */
export function labelled(names: readonly string[], values: readonly string[]): string {
  return names.map((name, at) => `${name}="${escaped(values[at]!)}"`).join(',')
}

const escaped = (value: string): string =>
  value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')

/** A histogram that brings its own upper bounds, such as one of sizes. Histograms of durations all use `BOUNDS`. */
interface Buckets {
  readonly bounds: readonly number[]
  /** The count in each bucket, not cumulative. An extra bucket at the end counts the values above all bounds. */
  readonly counts: readonly number[]
  readonly sum: number
}

export class Page {
  readonly #format: Format
  /** The upper bound of each bucket of durations, formatted for the label `le` ("less than or equal"). */
  readonly #bounds: readonly string[]
  #text = ''
  /** The name of the family that is being written. */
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
    // In the help text, both formats escape backslashes, but only OpenMetrics escapes quotation marks.
    const text = this.#format === 'openmetrics' ? escaped(help) : help.replaceAll('\\', '\\\\')
    this.#text += `# HELP ${named} ${text}\n# TYPE ${named} ${type}\n`
    return this
  }

  /**
   * Writes one sample of the current family.
   *
   * @param labels the result of `labelled`.
   */
  add(value: number, labels = ''): this {
    this.#line('', labels, value)
    return this
  }

  /**
   * Adds up the durations in all of `timings`, and writes them as one histogram, in seconds. As Prometheus requires,
   * each bucket's count includes the buckets below it. Exemplars are written only in the OpenMetrics format.
   */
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
    for (const histogram of timings) {
      sumMs += histogram.sumMs
      total += histogram.total
    }
    this.#line('_bucket', `${lead}le="+Inf"`, total, exemplarAt(BOUNDS.length))
    this.#line('_sum', labels, sumMs / 1000)
    this.#line('_count', labels, total)
    return this
  }

  /** Writes a histogram of sizes. Here too, each bucket's count includes the buckets below it. */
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

  /** Writes the quantiles of a summary, with one sample for each. */
  quantiles(quantiles: readonly (readonly [quantile: number, value: number])[], labels = ''): this {
    const lead = labels === '' ? '' : `${labels},`
    for (const [quantile, value] of quantiles) {
      this.#line('', `${lead}quantile="${this.#float(quantile)}"`, value)
    }
    return this
  }

  /** Writes the sum and the count of a summary. */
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

  /** Formats a bound or a quantile for a label. OpenMetrics requires a decimal point or an exponent there. */
  #float(value: number): string {
    const text = String(value)
    return this.#format === 'openmetrics' && !/[.e]/.test(text) ? `${text}.0` : text
  }
}

/**
 * Returns, for each bound, how many durations were at or below it. `Timings` counts durations in ranges that are much
 * narrower than the buckets, called slots. The slots before `ENDS[at]` are those within the bound `BOUNDS[at]`.
 */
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
  // `trace` is a W3C traceparent, which has the form `VERSION-TRACEID-SPANID-FLAGS`.
  const [, traceId, spanId] = trace.split('-')
  return ` # {trace_id="${traceId}",span_id="${spanId}"} ${ms / 1000} ${atMs / 1000}`
}

const numberText = (value: number): string =>
  Number.isFinite(value) ? String(value) : value > 0 ? '+Inf' : value < 0 ? '-Inf' : 'NaN'

/**
 * Selects the format from the `Accept` header. OpenMetrics is used if the client names it, and does not give
 * `text/plain` a higher weight (`q=`). A wildcard is not enough, because such a client may know only the text format.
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
