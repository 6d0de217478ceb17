/**
 * Stores the numbers of one metric, and bounds the memory that they take. A metric has one "series" for each
 * combination of label values. For example, `{ status: '200' }` and `{ status: '404' }` are counted in two series.
 *
 * Label values may come from users, so they can be many, long, or full of control characters. Each value is therefore
 * shortened and escaped, and a metric has at most `maxSeries` series. Beyond that, a counter or histogram adds all
 * further combinations to one extra series with the label `overflow: 'true'`. A gauge leaves them out.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import type { MetricDescriptor, MetricSeries } from './types.ts'

export interface Series extends MetricSeries {
  /** The current value. For a histogram, it is the sum of the recorded values. */
  value: number
  /** For a histogram, the number of values in each bucket, and then of those above all buckets. Otherwise empty. */
  readonly counts: number[]
}

const MAX_LABEL_LENGTH = 256
/**
 * Joins the label values of a series into its key in the table. `labelText` escapes this character, so no stored value
 * contains it. That makes it safe for `get` to look up unescaped values: one that contains this character yields a key
 * with too many separators, which cannot match the wrong series.
 */
const SEPARATOR = '\0'
/**
 * Matches the control characters and line separators that a terminal or a line-based parser would act on. It leaves out
 * the line feed, because all export formats escape that themselves.
 */
const CONTROL = /(?!\n)[\p{Cc}\p{Zl}\p{Zp}]/gu

/**
 * Returns a label value as it is exported: escaped, and cut to `MAX_LABEL_LENGTH`. Series are stored by this text. Two
 * values that are exported alike thus share a series, instead of appearing as duplicates in the export.
 */
function labelText(value: string): string {
  const escaped = value
    .slice(0, MAX_LABEL_LENGTH)
    .replaceAll(CONTROL, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`)
  // Copy the text through UTF-8. That replaces lone surrogates (halves of a character), as the export would. It also
  // frees memory, because in V8 a substring can keep the whole original string alive.
  return Buffer.from(escaped.slice(0, MAX_LABEL_LENGTH)).toString()
}

function rawValue(labels: unknown, name: string): string {
  const value = (labels as Readonly<Record<string, unknown>> | null | undefined)?.[name]
  if (typeof value === 'string') return value
  if (typeof value === 'number' || typeof value === 'boolean') return String(value)
  throw invalidArgument(`labels.${name}`, value, 'a string, a number or a boolean')
}

/** The series of one metric. `get` and `remove` throw `INVALID_ARGUMENT` if a declared label has no valid value. */
export class SeriesTable {
  readonly #metric: MetricDescriptor
  readonly #onFull: () => void
  readonly #series = new Map<string, Series>()
  #overflow: Series | undefined

  constructor(metric: MetricDescriptor, onFull: () => void) {
    this.#metric = metric
    this.#onFull = onFull
  }

  get all(): Series[] {
    return [...this.#series.values(), ...(this.#overflow === undefined ? [] : [this.#overflow])]
  }

  /**
   * Returns the series for these labels, and creates it if necessary. If the table has no room for a new series, it
   * calls `onFull` and returns the overflow series, or undefined for a gauge.
   */
  get(labels: unknown): Series | undefined {
    const names = this.#metric.labels
    let key = names.length === 0 ? '' : rawValue(labels, names[0]!)
    for (let at = 1; at < names.length; at++) key += SEPARATOR + rawValue(labels, names[at]!)
    // `labelText` leaves most values unchanged, so try the raw values first. That saves the cost of escaping them.
    return this.#series.get(key) ?? this.#getByText(labels)
  }

  remove(labels: unknown): void {
    this.#series.delete(this.#texts(labels).join(SEPARATOR))
  }

  /** The slow path of `get`, for a new series and for values that `labelText` changes. */
  #getByText(labels: unknown): Series | undefined {
    const { labels: names, maxSeries, type } = this.#metric
    const texts = this.#texts(labels)
    const key = texts.join(SEPARATOR)
    const knownSeries = this.#series.get(key)
    if (knownSeries !== undefined) return knownSeries
    if (this.#series.size >= maxSeries) {
      this.#onFull()
      return type === 'gauge' ? undefined : (this.#overflow ??= this.#create({ overflow: 'true' }))
    }
    const series = this.#create(Object.fromEntries(names.map((name, at) => [name, texts[at]!])))
    this.#series.set(key, series)
    return series
  }

  #texts(labels: unknown): string[] {
    return this.#metric.labels.map((name) => labelText(rawValue(labels, name)))
  }

  #create(labels: Series['labels']): Series {
    const { type, buckets } = this.#metric
    const counts = type === 'histogram' ? [0, ...buckets].map(() => 0) : []
    return { labels: Object.freeze(labels), value: 0, counts }
  }
}
