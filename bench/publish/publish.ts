/**
 * Writes the results of one run into the manual: the tables of performance.md, the chart of the README, the targets in
 * bench/README.md, and the figures that other pages repeat.
 */
import { writeFile } from 'node:fs/promises'
import { plain, ratiosOf, type Run, wantedBy } from '../report.ts'
import type { SuiteResult } from '../suite.ts'
import { isMet, TARGETS } from '../targets.ts'
import { chartOf } from './chart.ts'
import {
  busyHostOf,
  type Comparison,
  ON_POSTGRES,
  PEERS,
  rounded,
  THROUGHPUT,
  throughputOf,
} from './comparisons.ts'
import { type Pages, PERFORMANCE, readPages, ROOT, withQuotes } from './quotes.ts'

const METHOD = 'bench/README.md'
const CHART = 'docs/internals/performance.svg'
const NEEDED_SUITES = ['peers', 'busy', 'client', 'scenarios', 'growth', 'recovery', 'http', 'postgres']
/** Indexes of `THROUGHPUT`. */
const IN_CHART = [0, 1, 3, 5, 6, 7, 10, 12]
/** The targets whose results performance.md shows, because none of its other tables has them. */
const SHOWN_TARGETS = new Set(['P13', 'P14', 'P15', 'P16'])

/** @returns the files that it has changed. */
export function publish(run: Run): Promise<readonly string[]> {
  return rewrite((pages) => withRun(pages, run))
}

/** Copies the figures of performance.md to the pages that repeat them. @returns the files that it has changed. */
export function quote(): Promise<readonly string[]> {
  return rewrite(withQuotes)
}

async function rewrite(change: (pages: Pages) => Pages): Promise<readonly string[]> {
  const before = readPages()
  const changed = [...change(before)].filter(([path, text]) => text !== before.get(path))
  for (const [path, text] of changed) await writeFile(ROOT + path, text)
  return changed.map(([path]) => path)
}

/** The pages with the results of this run, and the chart. */
export function withRun(pages: Pages, run: Run): Pages {
  if (run.settings.quick) throw new Error('a quick run has no meaningful figures, and cannot be published')
  const missing = NEEDED_SUITES.filter((name) => run.suites[name] === undefined)
  if (missing.length > 0)
    throw new Error(`the run lacks the suites ${missing.join(', ')}: run "npm run bench"`)
  const throughput = THROUGHPUT.map(([title, id]) => throughputOf(run, title, id))
  const scenarios = run.suites['scenarios']!.measured.filter(({ id }) => !id.startsWith('Redis: ')).map(
    ({ id }) => throughputOf(run, id.replace(/, \d+ callers, fsync$/, ''), id, 'scenarios'),
  )
  const sections = [
    [PERFORMANCE, 'run', describeRun(run)],
    [PERFORMANCE, 'peers', comparisonTable(throughput)],
    [PERFORMANCE, 'scenarios', comparisonTable(scenarios)],
    [PERFORMANCE, 'growth', growthTable(run.suites['growth']!)],
    [PERFORMANCE, 'results', resultTable(run)],
    [
      PERFORMANCE,
      'postgres',
      comparisonTable(ON_POSTGRES.map(([title, id]) => throughputOf(run, title, id, 'postgres'))),
    ],
    [METHOD, 'targets', targetTable(run)],
  ] as const
  const files = new Map(pages)
  for (const [path, name, text] of sections) files.set(path, withSection(path, files.get(path)!, name, text))
  const locks = scenarios.filter(({ title }) => title.startsWith('lock'))
  const panels = [...IN_CHART.map((at) => throughput[at]!), busyHostOf(run), ...locks]
  const caption = `Values of 100 B unless noted; every write is fsynced before its response. One run on ${run.environment.cores} cores, which callers and servers share.`
  const compared = panels.filter(({ figures }) => figures.length > 1)
  return withQuotes(files.set(CHART, chartOf(compared, caption)))
}

function withSection(path: string, page: string, name: string, text: string): string {
  const [start, end] = [`<!-- bench: ${name} -->`, '<!-- /bench -->']
  const from = page.indexOf(start)
  const to = page.indexOf(end, from)
  if (from < 0 || to < 0) throw new Error(`${path} has no section from ${start} to ${end}`)
  return `${page.slice(0, from)}${start}\n\n${text}\n\n${page.slice(to)}`
}

function describeRun({ startedAt, settings, environment }: Run): string {
  const { cpu, cores, memoryGiB, filesystem, node, versions, loadAverage } = environment
  const used = Object.entries(versions).filter(([, version]) => /\d/.test(version))
  return (
    `The run: ${startedAt.slice(0, 10)}, ${settings.plan.rounds} rounds; ${cpu}, ${cores} cores, ${memoryGiB} GiB, ${filesystem}, ` +
    `load average ${loadAverage[0]} at its start; Node.js ${node}, ${used.map((each) => each.join(' ')).join(', ')}.`
  )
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

function targetTable(run: Run): string {
  const ratios = ratiosOf(run)
  const rows = TARGETS.flatMap((target) => {
    const found = ratios.find(({ id }) => id === target.ratio)
    if (found === undefined) return []
    const range = found.low === found.high ? '' : ` (${plain(found.low)} to ${plain(found.high)})`
    const result = boldIf(!isMet(target, found), plain(found.ratio)) + range
    return [[`${target.number}: ${target.what} / ${target.against}`, wantedBy(target), result]]
  })
  return markdown(['', 'target', 'result (lowest to highest round)'], rows)
}

function resultTable(run: Run): string {
  const ratios = ratiosOf(run)
  const rows = TARGETS.filter(({ number }) => SHOWN_TARGETS.has(number)).flatMap(
    ({ what, against, ratio }) => {
      const found = ratios.find(({ id }) => id === ratio)
      if (found === undefined) return []
      return [
        [`${what}, ${found.absolute === true ? against : `relative to ${against}`}`, plain(found.ratio)],
      ]
    },
  )
  return markdown(['', 'result'], rows)
}

/** A row for each size, whose name is the part of the ids before the colon. */
function growthTable({ measured, facts = {} }: SuiteResult): string {
  const figures = [
    ...measured.map(
      ({ id, operationsPerSecond }) => [`${id}, per second`, operationsPerSecond.median] as const,
    ),
    ...Object.entries(facts),
  ].map(([id, value]) => {
    const [, size, unit, what] = /^([\d,]+) (\w+): (.*)$/.exec(id)!
    return { size: size!, unit: unit!, what: what!.replace(', fsync', ''), value }
  })
  const tables = [...Map.groupBy(figures, ({ unit }) => unit)].map(([unit, some]) => {
    const sizes = [...new Set(some.map(({ size }) => size))]
    const rows = [...Map.groupBy(some, ({ what }) => what)].map(([what, row]) => [
      what,
      ...row.map(({ value }) => rounded(value)),
    ])
    return markdown([unit, ...sizes], rows)
  })
  return tables.join('\n\n')
}

const boldIf = (isBold: boolean, text: string): string => (isBold ? `**${text}**` : text)

function markdown(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const lineOf = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`
  return [lineOf(head), `|---|${'--:|'.repeat(head.length - 1)}`, ...rows.map(lineOf)].join('\n')
}
