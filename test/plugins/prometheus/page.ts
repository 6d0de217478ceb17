// A strict parser of both text formats: data that Prometheus would drop, or refuse the page for, fails a test
// here.

import assert from 'node:assert/strict'

export interface Sample {
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  readonly value: number
  /** Only in OpenMetrics. */
  readonly exemplar?: { readonly labels: Readonly<Record<string, string>>; readonly value: number }
}

export interface Metric {
  readonly type: string
  readonly help: string
  readonly samples: Sample[]
}

const LINE = /^([a-zA-Z_:][\w:]*)(?:\{(.*?)\})? (\S+)(?: # \{(.*)\} (\S+) (\d+\.?\d*))?$/
const LABEL = /([a-zA-Z_]\w*)="((?:[^"\\\n]|\\["\\n])*)"(,|$)/gy
const SUFFIXES = {
  histogram: ['_bucket', '_sum', '_count'],
  summary: ['', '_sum', '_count'],
  counter: [''],
  gauge: [''],
}

function labelsOf(text: string): Record<string, string> {
  const labels: Record<string, string> = {}
  let at = 0
  for (const [all, name, value] of text.matchAll(LABEL)) {
    assert.ok(!Object.hasOwn(labels, name!), `the label ${name} is there twice: ${text}`)
    labels[name!] = value!.replaceAll(/\\(.)/g, (_, one: string) => (one === 'n' ? '\n' : one))
    at += all.length
  }
  assert.equal(at, text.length, `labels that cannot be read: ${text}`)
  return labels
}

const numberOf = (text: string): number => {
  if (text === 'NaN') return NaN
  if (text === '+Inf' || text === '-Inf') return text === '+Inf' ? Infinity : -Infinity
  const value = Number(text)
  assert.ok(Number.isFinite(value), `no number: ${text}`)
  return value
}

/**
 * The metrics of a page by name. @param format `openmetrics` also checks the last line and the names of
 * counters.
 */
export function read(page: string, format: 'text' | 'openmetrics' = 'text'): Map<string, Metric> {
  const metrics = new Map<string, Metric>()
  const seen = new Set<string>()
  assert.ok(page.endsWith(format === 'openmetrics' ? '\n# EOF\n' : '\n'))
  const lines = page.split('\n').slice(0, format === 'openmetrics' ? -2 : -1)
  let at = ''
  let help = ''
  for (const line of lines) {
    const comment = /^# (HELP|TYPE) (\S+) (.+)$/.exec(line)
    if (comment?.[1] === 'HELP') {
      at = comment[2]!
      help = comment[3]!
      continue
    }
    if (comment !== null) {
      const [, , name, type] = comment as unknown as [string, string, string, string]
      assert.equal(name, at, 'TYPE follows the HELP of the same metric')
      if (format === 'openmetrics' && type === 'counter') {
        assert.doesNotMatch(name, /_total$/)
        at = `${name}_total`
      }
      assert.ok(!metrics.has(at), `${at} is there twice`)
      metrics.set(at, { type, help, samples: [] })
      continue
    }
    const [, name, labels = '', value, traced, observed] =
      LINE.exec(line) ?? assert.fail(`no sample: ${line}`)
    const metric = metrics.get(at)!
    const suffixes = SUFFIXES[metric.type as keyof typeof SUFFIXES]
    assert.ok(suffixes.includes(name!.slice(at.length)) && name!.startsWith(at), `${name} stands under ${at}`)
    const sample: Sample = {
      name: name!,
      labels: labelsOf(labels),
      value: numberOf(value!),
      ...(traced !== undefined && {
        exemplar: { labels: labelsOf(traced), value: numberOf(observed!) },
      }),
    }
    if (sample.exemplar !== undefined) {
      assert.equal(format, 'openmetrics', 'the text format has no exemplars')
      assert.match(name!, /_(?:bucket|total)$/)
    }
    const series = keyOf(sample)
    assert.ok(!seen.has(series), `${series} is there twice`)
    seen.add(series)
    metric.samples.push(sample)
  }
  for (const metric of metrics.values()) if (metric.type === 'histogram') checkHistogram(metric)
  return metrics
}

export const keyOf = ({ name, labels }: Sample): string =>
  `${name}{${Object.entries(labels)
    .map(([label, value]) => `${label}=${value}`)
    .toSorted((a, b) => (a < b ? -1 : 1))
    .join()}}`

/** Buckets never decrease, and the last one equals the count. */
function checkHistogram({ samples }: Metric): void {
  let last = 0
  for (const { name, value } of samples) {
    if (name.endsWith('_bucket')) {
      assert.ok(value >= last, `${name} falls`)
      last = value
    } else if (name.endsWith('_count')) {
      assert.equal(value, last)
      last = 0
    }
  }
}

/** The value of the only sample with this name and, among others, these labels. */
export function valueOf(
  metrics: ReadonlyMap<string, Metric>,
  name: string,
  labels: Readonly<Record<string, string>> = {},
): number {
  const found = [...metrics.values()].flatMap(({ samples }) =>
    samples.filter(
      (sample) =>
        sample.name === name &&
        Object.entries(labels).every(([label, value]) => sample.labels[label] === value),
    ),
  )
  assert.equal(found.length, 1, `${found.length} samples of ${name} ${JSON.stringify(labels)}`)
  return found[0]!.value
}

/** Every series of a page, without its value. */
export const seriesIn = (metrics: ReadonlyMap<string, Metric>): Set<string> =>
  new Set([...metrics.values()].flatMap(({ samples }) => samples.map(keyOf)))
