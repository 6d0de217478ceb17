/** The series of one metric, by the values of their labels. Their number and the length of their labels are bounded. */
import { invalidArgument } from '../../../core/base/arguments.ts'
import type { MetricDescriptor, MetricSeries } from './types.ts'

export interface Series extends MetricSeries {
  value: number
  readonly counts: number[]
}

const MAX_LABEL_LENGTH = 256
/** Joins the values in a key. `labelText` never returns it, so a key of raw values finds only its own series. */
const SEPARATOR = '\0'
/** Characters that a terminal or a reader of lines would act on. All formats escape the line feed. */
const CONTROL = /(?!\n)[\p{Cc}\p{Zl}\p{Zp}]/gu

/** A value as it is exported. Values that would look the same there are the same here, or a scrape would have duplicates. */
function labelText(value: string): string {
  const escaped = value
    .slice(0, MAX_LABEL_LENGTH)
    .replaceAll(CONTROL, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`)
  // The copy replaces lone surrogates, and does not keep a long string alive that `value` is a slice of.
  return Buffer.from(escaped.slice(0, MAX_LABEL_LENGTH)).toString()
}

function rawValue(labels: unknown, name: string): string {
  const value = (labels as Readonly<Record<string, unknown>> | null | undefined)?.[name]
  if (typeof value === 'string') return value
  if (typeof value === 'number' || typeof value === 'boolean') return String(value)
  throw invalidArgument(`labels.${name}`, value, 'a string, a number or a boolean')
}

/** Its methods throw `INVALID_ARGUMENT` if a label has no value. */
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

  /** Creates the series if necessary. In a full table that is the overflow series, or none for a gauge. */
  get(labels: unknown): Series | undefined {
    const names = this.#metric.labels
    let key = names.length === 0 ? '' : rawValue(labels, names[0]!)
    for (let at = 1; at < names.length; at++) key += SEPARATOR + rawValue(labels, names[at]!)
    return this.#series.get(key) ?? this.#getByText(labels)
  }

  remove(labels: unknown): void {
    this.#series.delete(this.#texts(labels).join(SEPARATOR))
  }

  #getByText(labels: unknown): Series | undefined {
    const { labels: names, maxSeries, type } = this.#metric
    const texts = this.#texts(labels)
    const key = texts.join(SEPARATOR)
    const known = this.#series.get(key)
    if (known !== undefined) return known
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
