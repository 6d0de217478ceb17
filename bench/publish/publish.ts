/**
 * Writes the results of one run into the manual: the tables of performance.md, the chart of the README, and the figures
 * that other pages repeat. A section that is from another run names it.
 */
import { writeFile } from 'node:fs/promises'
import { plain, ratiosOf, type Run } from '../report.ts'
import type { SuiteResult } from '../suite.ts'
import { TARGETS } from '../targets.ts'
import { chartOf } from './chart.ts'
import type { Comparison } from './comparisons.ts'
import { type Pages, PERFORMANCE, readPages, ROOT, rowsOf, withQuotes } from './quotes.ts'
import { markdown, SUITE_TABLES } from './tables.ts'

const CHART = 'docs/internals/performance.svg'
/** Rows of performance.md. */
const IN_CHART = [
  'durable put, 1 caller',
  'durable put, 256 callers',
  'durable put of 10 KiB, 256 callers',
  'awaited get, 256 callers',
  'three nodes: put, 1 caller',
  'three nodes: put, 256 callers',
  'by socket: put, 256 callers, first seconds',
  'by socket: put, 256 callers, settled',
  'a put in a busy application',
  'lock: acquire and release, uncontended',
]
/** The targets whose results performance.md shows, because none of its other tables has them. */
const SHOWN_TARGETS = new Set(
  'P3 P13 P14 P15 P16 P17 P27 P28 P32 P33 P34 P35 P36 P37 P38 P39 P40 P41 P42 C4 C5 C6 F4'.split(' '),
)
/** The suites of the chart, and of the figures that other pages repeat. */
const REQUIRED = ['peers', 'busy', 'client', 'scenarios', 'growth', 'mirrors', 'recovery']
/** The suites that performance.md shows. Those that a run may lack come last. */
export const PUBLISHED = [
  ...new Set([...REQUIRED, 'http', 'start', 'features', ...Object.keys(SUITE_TABLES)]),
]
const RUN_LABEL = 'The run: '

/** @param only the one suite to publish. @returns the files that it has changed. */
export function publish(run: Run, only?: string): Promise<readonly string[]> {
  return rewrite((pages) => (only === undefined ? withRun(pages, run) : withSuite(pages, run, only)))
}

/** Copies the figures of performance.md to the chart and the pages that repeat them. @returns the files that it has changed. */
export function quote(): Promise<readonly string[]> {
  return rewrite(withCopies)
}

async function rewrite(change: (pages: Pages) => Pages): Promise<readonly string[]> {
  const before = readPages()
  const changed = [...change(before)].filter(([path, text]) => text !== before.get(path))
  for (const [path, text] of changed) await writeFile(ROOT + path, text)
  return changed.map(([path]) => path)
}

/**
 * The pages and the chart with the results of this run. The section of a suite that the run lacks, or has skipped, keeps its
 * tables and names their run.
 * @throws if the run is quick, or lacks one of `REQUIRED` or a suite whose section has no table.
 */
export function withRun(pages: Pages, run: Run): Pages {
  refuseQuick(run)
  const missing = REQUIRED.filter((name) => !(name in run.suites))
  if (missing.length > 0)
    throw new Error(`the run lacks ${missing.join(', ')}: expected a run of at least ${REQUIRED.join(', ')}`)
  const files = new Map(pages)
  const replace = (path: string, name: string, text: string): void =>
    void files.set(path, withSection(path, files.get(path)!, name, text))
  for (const [name, tablesOf] of Object.entries(SUITE_TABLES)) {
    const suite = run.suites[name]
    replace(
      PERFORMANCE,
      name,
      suite !== undefined && hasFigures(suite) ? tablesOf(suite) : keptSection(pages, name),
    )
  }
  replace(PERFORMANCE, 'run', describeRun(run))
  replace(PERFORMANCE, 'results', resultTable(run))
  return withCopies(files)
}

/**
 * The pages with the section of one suite replaced, which then names its own run.
 * @throws if the run is quick or lacks the suite, or if the suite has no section.
 */
export function withSuite(pages: Pages, run: Run, name: string): Pages {
  refuseQuick(run)
  const allowed = Object.keys(SUITE_TABLES)
  if (!allowed.includes(name)) throw new Error(`--only: found ${name}, expected one of ${allowed.join(', ')}`)
  const suite = run.suites[name]
  if (suite === undefined || !hasFigures(suite))
    throw new Error(`the run lacks ${name}: expected one of "npm run bench -- ${name}"`)
  const text = `${SUITE_TABLES[name]!(suite)}\n\n${describeRun(run)}`
  return withCopies(
    new Map(pages).set(PERFORMANCE, withSection(PERFORMANCE, pages.get(PERFORMANCE)!, name, text)),
  )
}

function refuseQuick({ settings }: Run): void {
  if (settings.quick) throw new Error('a quick run has no meaningful figures, and cannot be published')
}

const hasFigures = ({ measured, ratios, facts = {} }: SuiteResult): boolean =>
  measured.length + ratios.length + Object.keys(facts).length > 0

function keptSection(pages: Pages, name: string): string {
  const page = pages.get(PERFORMANCE)!
  const textOf = (section: string): string => page.slice(...boundsOf(PERFORMANCE, page, section)).trim()
  const text = textOf(name)
  if (!text.startsWith('|'))
    throw new Error(`the run lacks ${name}, and ${PERFORMANCE} has no earlier table of it`)
  return text.includes(RUN_LABEL) ? text : `${text}\n\n${textOf('run')}`
}

function withSection(path: string, page: string, name: string, text: string): string {
  const [from, to] = boundsOf(path, page, name)
  return `${page.slice(0, from)}\n\n${text}\n\n${page.slice(to)}`
}

/** The range between the two comments that enclose a section. */
function boundsOf(path: string, page: string, name: string): [from: number, to: number] {
  const [start, end] = [`<!-- bench: ${name} -->`, '<!-- /bench -->']
  const from = page.indexOf(start)
  const to = page.indexOf(end, from)
  if (from < 0 || to < 0) throw new Error(`${path} has no section from ${start} to ${end}`)
  return [from + start.length, to]
}

/** The pages with the chart and the repeated figures, which both copy the tables of performance.md. */
export function withCopies(pages: Pages): Pages {
  const page = pages.get(PERFORMANCE)!
  const panels = IN_CHART.flatMap((title) =>
    rowsOf(page, title).map(([first, ...cells]) => ({
      title,
      unit: first![0] as Comparison['unit'],
      figures: cells
        .filter(([, cell]) => cell !== '')
        .map(([name, cell]) => ({ name, value: Number(cell.replaceAll(',', '')) })),
    })),
  )
  const caption = `Values of 100 B unless noted; every write is fsynced before its response. Measured on ${/\d+ cores/.exec(page)?.[0]}, which callers and servers share.`
  const chart = chartOf(
    panels.filter(({ figures }) => figures.length > 1),
    caption,
  )
  return new Map(withQuotes(pages)).set(CHART, chart)
}

function describeRun({ environment, settings, startedAt }: Run): string {
  const { commit, cpu, cores, memoryGiB, filesystem, node, versions, loadAverage } = environment
  const used = Object.entries(versions).filter(([, version]) => /\d/.test(version))
  return (
    `${RUN_LABEL}${commit === undefined ? '' : `commit ${commit}, `}${startedAt.slice(0, 10)}, ${settings.plan.rounds} rounds; ` +
    `${cpu}, ${cores} cores, ${memoryGiB} GiB, ${filesystem}, load average ${loadAverage[0]} at its start; ` +
    `Node.js ${node}, ${used.map((each) => each.join(' ')).join(', ')}.`
  )
}

function resultTable(run: Run): string {
  const ratios = ratiosOf(run)
  const rows = TARGETS.filter(({ number }) => SHOWN_TARGETS.has(number)).flatMap(
    ({ what, against, ratio }) => {
      const title = `${what}, ${against.startsWith('in ') ? against : `relative to ${against}`}`
      const found = ratios.find(({ id }) => id === ratio)
      return found === undefined ? [] : [[title, plain(found.ratio)]]
    },
  )
  return markdown(['', 'result'], rows)
}
