/** Writes the results of one run into the manual: the tables of performance.md, and the chart of the README. */
import { readFile, writeFile } from 'node:fs/promises'
import { fileURLToPath } from 'node:url'
import { plain, ratiosOf, type Run, wantedBy } from '../report.ts'
import type { SuiteResult } from '../suite.ts'
import { isMet, TARGETS } from '../targets.ts'
import { chartOf } from './chart.ts'
import { busyHostOf, type Comparison, PEERS, rounded, THROUGHPUT, throughputOf } from './comparisons.ts'

const PAGE = fileURLToPath(new URL('../../docs/internals/performance.md', import.meta.url))
const CHART = fileURLToPath(new URL('../../docs/internals/performance.svg', import.meta.url))
const NEEDED_SUITES = ['peers', 'busy', 'client', 'scenarios', 'growth']
/** Indexes of `THROUGHPUT`. */
const IN_CHART = [0, 1, 3, 5, 6, 7, 10, 12]

/** @returns the files that it has written. */
export async function publish(run: Run): Promise<readonly string[]> {
  if (run.settings.quick) throw new Error('a quick run has no meaningful figures, and cannot be published')
  const missing = NEEDED_SUITES.filter((name) => run.suites[name] === undefined)
  if (missing.length > 0)
    throw new Error(`the run lacks the suites ${missing.join(', ')}: run "npm run bench"`)
  const throughput = THROUGHPUT.map(([title, id]) => throughputOf(run, title, id))
  const scenarios = run.suites['scenarios']!.measured.filter(({ id }) => !id.startsWith('Redis: ')).map(
    ({ id }) => throughputOf(run, id.replace(/, \d+ callers, fsync$/, ''), id, 'scenarios'),
  )
  const sections = {
    run: describeRun(run),
    peers: comparisonTable(throughput),
    scenarios: comparisonTable(scenarios),
    targets: targetTable(run),
    growth: growthTable(run.suites['growth']!),
  }
  let page = await readFile(PAGE, 'utf8')
  for (const [name, text] of Object.entries(sections)) page = withSection(page, name, text)
  await writeFile(PAGE, page)
  const locks = scenarios.filter(({ title }) => title.startsWith('lock'))
  const panels = [...IN_CHART.map((at) => throughput[at]!), busyHostOf(run), ...locks]
  const caption = `Values of 100 B unless noted; every write is fsynced before its response. One run on ${run.environment.cores} cores, which callers and servers share.`
  await writeFile(
    CHART,
    chartOf(
      panels.filter(({ figures }) => figures.length > 1),
      caption,
    ),
  )
  return [PAGE, CHART]
}

function withSection(page: string, name: string, text: string): string {
  const [start, end] = [`<!-- bench: ${name} -->`, '<!-- /bench -->']
  const from = page.indexOf(start)
  const to = page.indexOf(end, from)
  if (from < 0 || to < 0) throw new Error(`${PAGE} has no section from ${start} to ${end}`)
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
