/**
 * `npm run bench`: runs suites, prints the results and the targets, and saves the run as a file under bench/results/.
 * Exits with 1 when a call failed or returned a wrong result, or when `compare` finds a regression.
 */
import { loadavg } from 'node:os'
import { parseArgs } from 'node:util'
import { reportOf } from './child.ts'
import { combine } from './combine.ts'
import { environment } from './environment.ts'
import { publish, PUBLISHED, quote } from './publish/publish.ts'
import {
  describeEnvironment,
  describeSuite,
  describeTargets,
  readRun,
  type Run,
  save,
  table,
} from './report.ts'
import type { Settings, SuiteResult } from './suite.ts'
import { SUITES, withImplied } from './suites/index.ts'

const ROUNDS = 5
const ROUND_MS = 500
const QUICK = { rounds: 2, roundMs: 40 }

const USAGE = `npm run bench                      all suites
npm run bench -- SUITE ...         only these
npm run bench -- published         only those that performance.md shows
npm run bench -- compare [OTHER]   takes turns with the previous build, or with a commit or a built checkout
npm run bench -- publish [FILE]    writes a run into docs/internals/performance.md, its chart,
                                   and the pages that repeat their figures
npm run bench -- quote             only copies the figures of performance.md to the pages that repeat them

--quick          only checks that the suites work: the figures are meaningless
--full           ops: every operation at 1, 16, 256 and 2048 callers, with 100 B, 1 KiB and 10 KiB
--only SUITE     publish: replaces only the section of this suite; compare: measures only this group
--rounds N       default ${ROUNDS}
--processes N    runs each suite in N processes, one after another, and prints the medians; http has at least ${SUITES['http']!.leastProcesses}
                 compare: measures each case in at least N pairs of processes

TMPDIR chooses the disk that is measured.`

const { values, positionals, tokens } = parseArgs({
  tokens: true,
  allowPositionals: true,
  options: {
    help: { type: 'boolean', short: 'h', default: false },
    quick: { type: 'boolean', default: false },
    full: { type: 'boolean', default: false },
    only: { type: 'string' },
    rounds: { type: 'string', default: String(ROUNDS) },
    processes: { type: 'string', default: '1' },
  },
})
const [verb, file] = positionals

if (values.help) console.log(help())
else if (verb === 'compare') await compareWith(file)
else if (verb === 'published') await run(PUBLISHED)
else if (verb === 'publish') console.log((await publish(await readRun(file), values.only)).join('\n'))
else if (verb === 'quote') console.log((await quote()).join('\n'))
else await run(positionals.length === 0 ? Object.keys(SUITES) : withImplied(positionals))

function help(): string {
  const suites = Object.entries(SUITES).map(([name, { about }]) => [name, about])
  return `${USAGE}\n\n${table(['suite', 'measures'], suites)}\n\nbench/README.md describes the method.`
}

async function run(names: readonly string[]): Promise<void> {
  const unknown = names.find((name) => !(name in SUITES))
  if (unknown !== undefined) {
    throw new Error(
      `unknown suite ${unknown}: expected ${Object.keys(SUITES).join(', ')}, published, compare, publish or quote`,
    )
  }
  const { quick, full } = values
  const plan = quick ? QUICK : { rounds: countOf('rounds'), roundMs: ROUND_MS }
  const processes = countOf('processes')
  const settings: Settings = { quick, full, plan, processes }
  const here = await environment()
  console.log(describeEnvironment(here))
  console.log(
    `${plan.rounds} rounds of ${plan.roundMs} ms a case${processes > 1 ? ` in each of ${processes} processes` : ''}${quick ? '; quick: the figures are meaningless' : ''}`,
  )
  const suites: Record<string, SuiteResult> = {}
  const done: Run = { format: 1, startedAt: new Date().toISOString(), environment: here, settings, suites }
  for (const [at, name] of names.entries()) {
    console.log(`\n== ${name} (${at + 1} of ${names.length}, after ${Math.round(process.uptime())} s)`)
    const results: SuiteResult[] = []
    const wanted = quick ? processes : Math.max(processes, SUITES[name]!.leastProcesses ?? 1)
    while (results.length < wanted) results.push(await inProcess(name, settings))
    suites[name] = combine(results)
    console.log(`\n${describeSuite(suites[name])}`)
    // A later suite may fail, or be interrupted.
    await save(done)
  }
  here.loadAverageAtEnd = loadavg()
  console.log(`\n== targets\n\n${describeTargets(done)}`)
  console.log(`\n${await save(done)}`)
}

function countOf(option: 'rounds' | 'processes'): number {
  const count = Number(values[option])
  if (Number.isSafeInteger(count) && count > 0) return count
  throw new Error(`--${option}: found ${JSON.stringify(values[option])}, expected a whole number from 1 on`)
}

function inProcess(name: string, settings: Settings): Promise<SuiteResult> {
  const entry = new URL('./suite-process.ts', import.meta.url)
  return reportOf(entry, [name, JSON.stringify(settings)], [])
}

async function compareWith(reference: string | undefined): Promise<void> {
  const options = tokens.flatMap((token) => (token.kind === 'option' ? token.rawName : []))
  const unused = positionals[2] ?? options.find((option) => option !== '--only' && option !== '--processes')
  if (unused !== undefined)
    throw new Error(`compare: found ${unused}, expected only [OTHER] [--only GROUP] [--processes N]`)
  const { compare } = await import('./compare/compare.ts')
  if (!(await compare({ reference, only: values.only, processes: countOf('processes') })))
    process.exitCode = 1
}
