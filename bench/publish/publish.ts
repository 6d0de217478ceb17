/**
 * Writes the results of one run into the manual: the tables of performance.md, the chart of the README, the targets in
 * bench/README.md, and the figures that other pages repeat. The figures of suites that the run lacks stay, with their date.
 */
import { writeFile } from 'node:fs/promises'
import { plain, ratiosOf, type Run, wantedBy } from '../report.ts'
import type { SuiteResult } from '../suite.ts'
import { SUITES } from '../suites/index.ts'
import { isMet, TARGETS } from '../targets.ts'
import { chartOf } from './chart.ts'
import {
  busyHostOf,
  BY_SOCKET,
  type Comparison,
  comparisonsOf,
  ON_POSTGRES,
  PEERS,
  rounded,
  scenariosIn,
  SETUPS,
  THROUGHPUT,
} from './comparisons.ts'
import { cellsOf, type Pages, PERFORMANCE, readPages, ROOT, withQuotes } from './quotes.ts'

const METHOD = 'bench/README.md'
const CHART = 'docs/internals/performance.svg'
/** Indexes of `THROUGHPUT`, followed by `BY_SOCKET`. */
const IN_CHART = [0, 1, 3, 5, 6, 7, 10, 12]
/** The targets whose results performance.md shows, because none of its other tables has them. */
const SHOWN_TARGETS = new Set(['P4', 'P13', 'P14', 'P15', 'P16', 'P17', 'P27', 'P28', 'C4', 'C5', 'C6'])

/** The sections of performance.md that show one suite each, by its name. */
const SUITE_SECTIONS: Readonly<Record<string, (suite: SuiteResult) => string>> = {
  peers: (suite) => comparisonTable(comparisonsOf(suite, THROUGHPUT)),
  client: (suite) => comparisonTable(comparisonsOf(suite, BY_SOCKET)),
  scenarios: (suite) => comparisonTable(comparisonsOf(suite, scenariosIn(suite))),
  single: singleTable,
  setups: setupsTable,
  growth: sizeTables,
  mirrors: sizeTables,
  postgres: (suite) => `${comparisonTable(comparisonsOf(suite, ON_POSTGRES))}\n\n${sizeTables(suite)}`,
}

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

/** The pages with the results of this run, and the chart if the run has all of its suites. */
export function withRun(pages: Pages, run: Run): Pages {
  if (run.settings.quick) throw new Error('a quick run has no meaningful figures, and cannot be published')
  const files = new Map(pages)
  const update = (path: string, name: string, change: (before: string) => string): void =>
    void files.set(path, withSection(path, files.get(path)!, name, change))
  for (const [name, tablesOf] of Object.entries(SUITE_SECTIONS)) {
    const suite = run.suites[name]
    if (suite !== undefined)
      update(PERFORMANCE, name, () => `${tablesOf(suite)}\n\nMeasured on ${dateOf(run)}.`)
  }
  update(PERFORMANCE, 'run', (before) => [...runsNotReplaced(before, run), describeRun(run)].join('\n\n'))
  update(PERFORMANCE, 'results', (before) => resultTable(run, before))
  update(METHOD, 'targets', (before) => targetTable(run, before))
  const chart = chartOfRun(run)
  return withQuotes(chart === undefined ? files : files.set(CHART, chart))
}

function withSection(path: string, page: string, name: string, change: (before: string) => string): string {
  const [start, end] = [`<!-- bench: ${name} -->`, '<!-- /bench -->']
  const from = page.indexOf(start)
  const to = page.indexOf(end, from)
  if (from < 0 || to < 0) throw new Error(`${path} has no section from ${start} to ${end}`)
  const text = change(page.slice(from + start.length, to).trim())
  return `${page.slice(0, from)}${start}\n\n${text}\n\n${page.slice(to)}`
}

function chartOfRun(run: Run): string | undefined {
  const { peers, client, busy, scenarios } = run.suites
  if (peers === undefined || client === undefined || busy === undefined || scenarios === undefined)
    return undefined
  const throughput = [...comparisonsOf(peers, THROUGHPUT), ...comparisonsOf(client, BY_SOCKET)]
  const locks = comparisonsOf(scenarios, scenariosIn(scenarios)).filter(({ title }) =>
    title.startsWith('lock'),
  )
  const panels = [...IN_CHART.map((at) => throughput[at]!), busyHostOf(busy), ...locks]
  const caption = `Values of 100 B unless noted; every write is fsynced before its response. Run of ${dateOf(run)} on ${run.environment.cores} cores, which callers and servers share.`
  return chartOf(
    panels.filter(({ figures }) => figures.length > 1),
    caption,
  )
}

const dateOf = ({ startedAt }: Run): string => startedAt.slice(0, 10)

const hasAll = ({ suites }: Run, names: readonly string[]): boolean => names.every((name) => name in suites)

function describeRun(run: Run): string {
  const { commit, cpu, cores, memoryGiB, filesystem, node, versions, loadAverage } = run.environment
  const used = Object.entries(versions).filter(([, version]) => /\d/.test(version))
  const suites = Object.keys(run.suites).map((name) => `\`${name}\``)
  return (
    `${hasAll(run, Object.keys(SUITES)) ? 'The whole run' : `A later run of ${suites.join(', ')}`}: ` +
    (commit === undefined ? '' : `commit ${commit}, `) +
    `${dateOf(run)}, ${run.settings.plan.rounds} rounds; ${cpu}, ${cores} cores, ${memoryGiB} GiB, ${filesystem}, ` +
    `load average ${loadAverage[0]} at its start; Node.js ${node}, ${used.map((each) => each.join(' ')).join(', ')}.`
  )
}

/** The paragraphs by `describeRun` of earlier runs that had a suite which this one lacks. */
function runsNotReplaced(section: string, run: Run): string[] {
  return section
    .split('\n\n')
    .filter((paragraph) => !hasAll(run, paragraph.match(/(?<=`)\w+(?=`)/g) ?? Object.keys(SUITES)))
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

/**
 * The row of a table that begins with these cells, or none. A target gets another name when its method changes, so the
 * figure of the old method is left out.
 */
function rowIn(table: string, first: readonly string[]): string[][] {
  return table
    .split('\n')
    .map(cellsOf)
    .filter((cells) => first.every((cell, at) => cells[at] === cell))
}

function targetTable(run: Run, before: string): string {
  const ratios = ratiosOf(run)
  const rows = TARGETS.flatMap((target) => {
    const first = [`${target.number}: ${target.what} / ${target.against}`, wantedBy(target)]
    const found = ratios.find(({ id }) => id === target.ratio)
    if (found === undefined) return rowIn(before, first)
    const range = found.low === found.high ? '' : ` (${plain(found.low)} to ${plain(found.high)})`
    return [[...first, boldIf(!isMet(target, found), plain(found.ratio)) + range, dateOf(run)]]
  })
  return markdown(['', 'target', 'result (lowest to highest round)', 'measured'], rows)
}

function resultTable(run: Run, before: string): string {
  const ratios = ratiosOf(run)
  const rows = TARGETS.filter(({ number }) => SHOWN_TARGETS.has(number)).flatMap(
    ({ what, against, ratio }) => {
      const title = `${what}, ${against.startsWith('in ') ? against : `relative to ${against}`}`
      const found = ratios.find(({ id }) => id === ratio)
      return found === undefined ? rowIn(before, [title]) : [[title, plain(found.ratio), dateOf(run)]]
    },
  )
  return markdown(['', 'result', 'measured'], rows)
}

/** Wake-ups are shown only for idling. */
function singleTable({ ratios, facts = {} }: SuiteResult): string {
  const rows = ratios
    .filter(({ of }) => !of.endsWith('wake-ups'))
    .map(({ of, against, ratio }) => [of, rounded(facts[of]!), rounded(facts[against]!), plain(ratio)])
  return markdown(['', 'Concord', 'Redis', 'ratio'], rows)
}

function setupsTable({ measured }: SuiteResult): string {
  const rateOf = (name: string, callers: number): string =>
    rounded(measured.find(({ id }) => id === `${name}: put, ${callers} callers`)!.operationsPerSecond.median)
  const rows = SETUPS.map((name) => [name, rateOf(name, 1), rateOf(name, 256)])
  return markdown(['durable puts per second', '1 caller', '256 callers'], rows)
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
