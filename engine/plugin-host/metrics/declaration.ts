/**
 * Checks the options with which a plugin declares a metric, as in `ctx.metrics.counter({ name, help })`. A mistake then
 * fails during the plugin's setup, instead of producing output that a monitoring system such as Prometheus refuses.
 *
 * It also derives the name under which the metric is exported. That name consists of `concord`, the plugin, the
 * declared name, the unit and, for a counter, `total`. For example, the counter `sent` of the plugin `my-mail`, with
 * the unit `bytes`, becomes `concord_my_mail_sent_bytes_total`.
 *
 * A metric can have labels, such as `status`. Each combination of label values is counted separately, and is called a
 * series. A histogram counts values in buckets, which are declared by their upper bounds.
 */
import { checkFields, invalidArgument } from '../../../core/base/arguments.ts'
import type { ConcordError } from '../../../core/errors.ts'
import type { MetricDescriptor } from './types.ts'

type MetricType = MetricDescriptor['type']
type Invalid = (field: string, value: unknown, expected: string) => ConcordError

const COMMON_FIELDS = ['name', 'help', 'unit', 'labels', 'maxSeries']
const FIELDS: Record<MetricType, readonly string[]> = {
  counter: COMMON_FIELDS,
  gauge: [...COMMON_FIELDS, 'collect'],
  histogram: [...COMMON_FIELDS, 'buckets'],
}

const NAME = /^[a-z][a-z0-9]*(?:_[a-z0-9]+)*$/
const MAX_NAME_LENGTH = 64
const EXPECTED_NAME = `at most ${MAX_NAME_LENGTH} characters: lower case words and digits, joined by _`
const MAX_HELP_LENGTH = 512
const MAX_LABELS = 8
/**
 * Label names that a plugin cannot use. Prometheus uses `le` for the bound of a bucket, and `quantile` in summaries.
 * `overflow` marks the series that adds up all label combinations beyond a metric's `maxSeries`.
 */
const RESERVED_LABELS = ['le', 'quantile', 'overflow']
const DEFAULT_MAX_SERIES = 1000
const MAX_SERIES = 10_000
const MAX_BUCKETS = 32
const DEFAULT_BUCKETS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]

const isName = (value: unknown): value is string =>
  typeof value === 'string' && value.length <= MAX_NAME_LENGTH && NAME.test(value)

const withoutSuffix = (name: string, suffix: string): string =>
  name.endsWith(suffix) ? name.slice(0, -suffix.length) : name

/**
 * Checks a metric's options, and returns them with the defaults and the exported name (`fullName`) filled in.
 *
 * @throws `PLUGIN_INVALID` - names the field, what was found, and what was expected.
 */
export function checkDeclaration(plugin: string, type: MetricType, options: unknown): MetricDescriptor {
  const where = { code: 'PLUGIN_INVALID', prefix: `plugin "${plugin}": ctx.metrics.${type}` } as const
  const invalid: Invalid = (field, value, expected) =>
    invalidArgument(field, value, expected, { ...where, details: { plugin, field } })
  if (typeof options !== 'object' || options === null) {
    throw invalid('options', options, 'an object with name and help')
  }
  checkFields(options, FIELDS[type], 'options', { ...where, details: (field) => ({ plugin, field }) })
  const fields = options as Readonly<Record<string, unknown>>
  const { name, help, unit, labels = [], maxSeries = DEFAULT_MAX_SERIES, buckets = DEFAULT_BUCKETS } = fields
  if (!isName(name)) throw invalid('name', name, EXPECTED_NAME)
  if (type !== 'counter' && name.endsWith('_total')) {
    throw invalid('name', name, 'a name without _total, which marks a counter')
  }
  if (
    typeof help !== 'string' ||
    help.trim() === '' ||
    help.length > MAX_HELP_LENGTH ||
    /\p{Cc}/u.test(help)
  ) {
    throw invalid('help', help, `one line of 1 to ${MAX_HELP_LENGTH} characters`)
  }
  if (unit !== undefined && (!isName(unit) || /(?:^|_)total$/.test(unit))) {
    throw invalid('unit', unit, 'a unit in lower case, such as seconds or bytes')
  }
  if (
    typeof maxSeries !== 'number' ||
    !Number.isInteger(maxSeries) ||
    maxSeries < 1 ||
    maxSeries > MAX_SERIES
  ) {
    throw invalid('maxSeries', maxSeries, `an integer from 1 to ${MAX_SERIES}`)
  }
  if (fields['collect'] !== undefined && typeof fields['collect'] !== 'function') {
    throw invalid('collect', fields['collect'], 'a function')
  }
  const unitSuffix = unit === undefined ? '' : `_${unit}`
  // The declared name may already end with the unit or `_total`. Remove these, so that `fullName` has each only once.
  const bare = withoutSuffix(withoutSuffix(name, '_total'), `_${unit ?? ''}`)
  return {
    plugin,
    type,
    name: bare,
    fullName: `concord_${plugin.replaceAll('-', '_')}_${bare}${unitSuffix}${type === 'counter' ? '_total' : ''}`,
    help: help.trim(),
    unit,
    labels: checkLabels(labels, invalid),
    buckets: type === 'histogram' ? checkBuckets(buckets, invalid) : [],
    maxSeries,
  }
}

function checkLabels(labels: unknown, invalid: Invalid): readonly string[] {
  if (!Array.isArray(labels) || labels.length > MAX_LABELS) {
    throw invalid('labels', labels, `an array of at most ${MAX_LABELS} names`)
  }
  return Array.from(labels, (label: unknown, at) => {
    const field = `labels[${at}]`
    if (!isName(label)) throw invalid(field, label, EXPECTED_NAME)
    if (RESERVED_LABELS.includes(label)) throw invalid(field, label, `none of ${RESERVED_LABELS.join(', ')}`)
    if (labels.indexOf(label) < at) throw invalid(field, label, 'each label once')
    return label
  })
}

function checkBuckets(buckets: unknown, invalid: Invalid): readonly number[] {
  if (!Array.isArray(buckets) || buckets.length === 0 || buckets.length > MAX_BUCKETS) {
    throw invalid('buckets', buckets, `an array of 1 to ${MAX_BUCKETS} upper bounds`)
  }
  return Array.from(buckets, (bound: unknown, at) => {
    if (typeof bound === 'number' && Number.isFinite(bound) && (at === 0 || bound > buckets[at - 1]))
      return bound
    throw invalid(`buckets[${at}]`, bound, `a finite number${at === 0 ? '' : ` above ${buckets[at - 1]}`}`)
  })
}

/**
 * Returns the names that a metric uses in the text formats of Prometheus and OpenMetrics. No other metric may use one
 * of them. A histogram `x` also has the lines `x_bucket`, `x_sum` and `x_count`. A counter `x_total` also uses `x`,
 * because OpenMetrics declares it under that name.
 */
export function occupiedNames({ fullName, type }: MetricDescriptor): string[] {
  if (type === 'gauge') return [fullName]
  if (type === 'counter') return [fullName, withoutSuffix(fullName, '_total')]
  return ['', '_bucket', '_sum', '_count'].map((suffix) => fullName + suffix)
}
