/** The tables of performance.md that show one suite each. */
import { settledId } from '../measure.ts'
import { plain } from '../report.ts'
import type { SuiteResult } from '../suite.ts'
import {
  busyHostOf,
  BY_SOCKET,
  type Comparison,
  comparisonsOf,
  ON_POSTGRES,
  PEERS,
  rounded,
  scenariosIn,
  THROUGHPUT,
} from './comparisons.ts'

/** By the name of the suite, which is also that of its section. */
export const SUITE_TABLES: Readonly<Record<string, (suite: SuiteResult) => string>> = {
  peers: (suite) => comparisonTable(comparisonsOf(suite, THROUGHPUT)),
  client: (suite) => comparisonTable(comparisonsOf(suite, BY_SOCKET)),
  scenarios: (suite) => comparisonTable(comparisonsOf(suite, scenariosIn(suite))),
  single: (suite) => pairTable(suite, ['Concord', 'Redis']),
  messages: (suite) => pairTable(suite, ['Concord', 'Redis']),
  sockets: (suite) => pairTable(suite, ['Concord', 'in memory']),
  overhead: (suite) => pairTable(suite, ['measured', 'reference']),
  busy: busyTable,
  growth: sizeTables,
  overwrites: overwritesTable,
  mirrors: sizeTables,
  postgres: (suite) => `${comparisonTable(comparisonsOf(suite, ON_POSTGRES))}\n\n${sizeTables(suite)}`,
  cache: (suite) => `${cacheTable(suite)}\n\n${sizeTables(suite)}`,
  requests: ratioTable,
  events: eventsTable,
  plugins: pluginsTable,
  indexes: indexesTable,
  auth: tokensTable,
  backup: backupTable,
}

function comparisonTable(comparisons: readonly Comparison[]): string {
  const names = ['Concord', ...PEERS].filter((name) =>
    comparisons.some(({ figures }) => figures.some((figure) => figure.name === name)),
  )
  const rows = comparisons.map(({ title, figures }) => {
    const most = Math.max(...figures.map(({ value }) => value))
    const cellOf = (name: string): string => {
      const value = figures.find((figure) => figure.name === name)?.value
      return value === undefined ? '' : boldIf(value === most, rounded(value))
    }
    return [title, ...names.map(cellOf)]
  })
  return markdown(['per second', ...names], rows)
}

/** Wake-ups are shown only for idling. */
function pairTable({ ratios, facts = {} }: SuiteResult, sides: readonly [string, string]): string {
  const rows = ratios
    .filter(({ of }) => !of.endsWith('wake-ups'))
    .map(({ of, against, ratio }) => [of, rounded(facts[of]!), rounded(facts[against]!), plain(ratio)])
  return markdown(['', ...sides, 'ratio'], rows)
}

function overwritesTable(suite: SuiteResult): string {
  const ratios = suite.ratios.filter(({ absolute }) => absolute !== true)
  return pairTable({ ...suite, ratios }, ['1,000,000 keys', '100,000 keys'])
}

/** For the ratios of `resultOf`: a row for each case and a column for each figure, with its ratio in brackets. */
function ratioTable({ ratios, facts = {} }: SuiteResult): string {
  const names = [...new Set(ratios.map(({ of }) => of.split(': ')[1]!))]
  const rows = [...Map.groupBy(ratios, ({ of }) => of.split(': ')[0]!)].map(([what, row]) => [
    what,
    ...row.map(({ of, ratio }) => `${rounded(facts[of]!)} (${ratio.toFixed(2)})`),
  ])
  return markdown(['', ...names], rows)
}

function busyTable(suite: SuiteResult): string {
  const { title, unit, figures } = busyHostOf(suite)
  return markdown(
    [unit, ...figures.map(({ name }) => name)],
    [[title, ...figures.map(({ value }) => rounded(value))]],
  )
}

/** The figures whose ids begin with a size and its unit, such as `200 mirrors:`. A table for each unit, a column for each size. */
function sizeTables({ measured, facts = {} }: SuiteResult): string {
  const figures = [
    ...measured.map(
      ({ id, operationsPerSecond }) => [`${id}, per second`, operationsPerSecond.median] as const,
    ),
    ...Object.entries(facts),
  ].flatMap(([id, value]) => {
    const [, size, unit, what] = /^([\d,]+) (\w+): (.*)$/.exec(id) ?? []
    return what === undefined
      ? []
      : [
          {
            size: size!,
            unit: unit!,
            what: what.replace(', fsync', '').replace(' 1 callers', ' 1 caller'),
            value,
          },
        ]
  })
  const tables = [...Map.groupBy(figures, ({ unit }) => unit)].map(([unit, some]) => {
    const sizes = [...new Set(some.map(({ size }) => size))]
    const rows = [...Map.groupBy(some, ({ what }) => what)].map(([what, row]) =>
      // The rates of puts and gets stand in the table of `peers`.
      /^(?:put|get) 100 B, .*, per second$/.test(what)
        ? [
            what.replace('per second', 'relative rate'),
            ...row.map(({ value }) => (value / row[0]!.value).toFixed(2)),
          ]
        : [what, ...row.map(({ value }) => rounded(value))],
    )
    return markdown([unit, ...sizes], rows)
  })
  return tables.join('\n\n')
}

function cacheTable({ measured, ratios }: SuiteResult): string {
  const peers = [
    ...new Set(ratios.filter(({ absolute }) => absolute !== true).map(({ id }) => id.split(' / ')[1]!)),
  ]
  const rows = measured.map(({ id, operationsPerSecond }) => [
    id.endsWith(settledId('')) ? id : `${id}, first seconds`,
    rounded(operationsPerSecond.median),
    ...peers.map((peer) => ratios.find((each) => each.id === `${id} / ${peer}`)?.ratio.toFixed(2) ?? ''),
  ])
  return markdown(['', 'calls per second', ...peers.map((peer) => `relative to ${peer}`)], rows)
}

function eventsTable(suite: SuiteResult): string {
  const rate = suite.measured.find(({ id }) => id === 'events of putMany to each of 10 watches, fsync')
  const lags = ['1 caller', '256 callers'].map((callers) => [
    `median time from the response to a put to its event in the same process, ${callers}, µs`,
    rounded(1000 * suite.latencies![`answer of a put to its event, ${callers}, fsync`]!.p50),
  ])
  const fact = (id: string): string => rounded(suite.facts![id]!)
  return markdown(
    ['', 'result'],
    [
      [
        'events per second to each of 10 watches of all keys, durable `putMany` of 500',
        rounded(rate!.operationsPerSecond.median),
      ],
      [
        'durable puts by 256 callers with `event-stream` and no watch, relative to a node without the plugin',
        shareIn(suite, 'put: event-stream, no watch / without'),
      ],
      ...lags,
      [
        `growth of memory while a watch is not read for ${fact('watch not read: events written meanwhile')} events, MiB`,
        fact('watch not read: memory held for it, MiB'),
      ],
      [
        'events per second while that watch catches up',
        fact('watch read again: events a second until it has all'),
      ],
    ],
  )
}

function pluginsTable(suite: SuiteResult): string {
  const titles = {
    prometheus: '`prometheus`',
    otel: '`otel`, with 1 % of the traces',
    'audit-log': '`audit-log`',
    all: 'all three',
  }
  const rows = Object.entries(titles).map(([name, title]) => [
    title,
    ...['put', 'get'].map((call) => shareIn(suite, `${call}: ${name} / no plugins`)),
  ])
  return markdown(['', 'durable put', 'get'], rows)
}

function indexesTable(suite: SuiteResult): string {
  const rows = ['an index', 'a unique index'].map((index) => [
    index,
    ...['stays', 'changes'].map((field) =>
      shareIn(
        suite,
        `put objects, ${index} of a member that ${field}, 256 callers, fsync / the plugin off, CPU`,
      ),
    ),
  ])
  return markdown(
    ['durable puts of small objects, by CPU time', 'the field stays', 'the field changes'],
    rows,
  )
}

function tokensTable(suite: SuiteResult): string {
  const titles = { get: 'get, in memory', put: 'put, in memory', 'durable put': 'durable put' }
  const rows = Object.entries(titles).map(([call, title]) => [
    title,
    ...['a token', 'a token that expires', 'a token with each call'].map((token) =>
      shareIn(suite, `${call}: ${token} / auth off, CPU`),
    ),
  ])
  return markdown(
    ['by CPU time', 'a permanent token', 'a token that expires', 'a token passed with each call'],
    rows,
  )
}

function backupTable({ facts = {} }: SuiteResult): string {
  const row = (title: string, suffix: string, divisor = 1): string[] => [
    title,
    ...['backup', 'verify', 'restore'].map((work) => rounded(facts[work + suffix]! / divisor)),
  ]
  const data = `${rounded(facts['keys']!)} keys, a file of ${rounded(facts['file, MiB']!)} MiB`
  return markdown(
    [data, 'backup', 'reading the whole backup', 'restore over as many other values'],
    [
      row('time, s', ', ms', 1000),
      row(
        `memory in addition to the ${rounded(facts['memory before, MiB']!)} MiB of the process, MiB`,
        ': additional memory, MiB',
      ),
      row('longest step of the event loop, ms', ': longest step, ms'),
      row(
        'its CPU time without a garbage collection, ms',
        ': longest step in CPU time without a garbage collection, ms',
      ),
    ],
  )
}

/** @throws if the suite lacks the ratio. */
function shareIn({ ratios }: SuiteResult, id: string): string {
  const found = ratios.find((each) => each.id === id)
  if (found === undefined) throw new Error(`the run has no ratio "${id}"`)
  return found.ratio.toFixed(2)
}

const boldIf = (isBold: boolean, text: string): string => (isBold ? `**${text}**` : text)

export function markdown(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const lineOf = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`
  return [lineOf(head), `|---|${'--:|'.repeat(head.length - 1)}`, ...rows.map(lineOf)].join('\n')
}
