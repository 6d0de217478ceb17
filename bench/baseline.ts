/**
 * The stored baseline: the ratios of a run on an idle machine. It contains no absolute figures, so that it can be
 * compared with a run on any machine.
 */
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { fileURLToPath } from 'node:url'
import type { Ratio } from './ratios.ts'
import { ratiosOf, RESULTS, type Run } from './report.ts'

type Stored = Omit<Ratio, 'id' | 'of' | 'against'>

interface Baseline {
  readonly format: 1
  /** The newest run that was stored, and its machine. */
  readonly takenAt: string
  readonly on: string
  readonly ratios: Readonly<Record<string, Stored>>
}

const BASELINE = fileURLToPath(new URL('./baseline.json', import.meta.url))
/** A ratio that differs by less than this counts as unchanged, however little the rounds differed. */
const TOLERANCE = 0.1

/** The newest run, or the one in a file. */
export async function readRun(path?: string): Promise<Run> {
  const names = path === undefined ? await readdir(RESULTS).catch(() => []) : []
  const newest =
    path ??
    names
      .filter((name) => name.endsWith('.json'))
      .toSorted()
      .at(-1)
  if (newest === undefined) throw new Error(`no run in ${RESULTS}: run "npm run bench" first`)
  return JSON.parse(await readFile(path ?? `${RESULTS}/${newest}`, 'utf8')) as Run
}

/** The ratios that the run lacks stay in the baseline. */
export async function storeBaseline(run: Run): Promise<string> {
  if (run.settings.quick) throw new Error('a quick run has no meaningful figures, and cannot be the baseline')
  const { cpu, cores, node } = run.environment
  const ratios = Object.fromEntries(
    comparable(run).map(({ id, ratio, low, high, lowerIsBetter }) => {
      const kept = { ratio: round(ratio), low: round(low), high: round(high) }
      return [id, lowerIsBetter === true ? { ...kept, lowerIsBetter } : kept]
    }),
  )
  const on = `${cpu}, ${cores} cores, Node.js ${node}`
  const baseline: Baseline = {
    format: 1,
    takenAt: run.startedAt,
    on,
    ratios: { ...(await readBaseline()).ratios, ...ratios },
  }
  await writeFile(BASELINE, `${JSON.stringify(baseline, undefined, 2)}\n`)
  return BASELINE
}

const readBaseline = async (): Promise<Baseline> => JSON.parse(await readFile(BASELINE, 'utf8')) as Baseline

/** By the id of a ratio, the worst figure that does not count as worse than the baseline. */
export type Limits = ReadonlyMap<string, { readonly ratio: number; readonly lowerIsBetter: boolean }>

export async function readLimits(): Promise<Limits> {
  const limits = Object.entries((await readBaseline()).ratios).map(([id, stored]) => {
    const lowerIsBetter = stored.lowerIsBetter === true
    const { least, most } = unchangedFrom(stored)
    return [id, { ratio: lowerIsBetter ? most : least, lowerIsBetter }] as const
  })
  return new Map(limits)
}

const unchangedFrom = ({ ratio, low, high }: Stored): { least: number; most: number } => ({
  least: Math.min(low, ratio * (1 - TOLERANCE)),
  most: Math.max(high, ratio / (1 - TOLERANCE)),
})

const comparable = (run: Run): Ratio[] => ratiosOf(run).filter(({ absolute }) => absolute !== true)

const round = (figure: number): number => Number(figure.toPrecision(4))

export interface Moved {
  readonly id: string
  readonly before: number
  readonly now: number
  /** Above 1: better. */
  readonly change: number
  readonly verdict: 'better' | 'worse' | 'same' | 'new'
}

/**
 * A ratio is worse, or better, when it has changed by more than a tenth and is outside of the range of the baseline's
 * rounds.
 */
export async function compareWithBaseline(run: Run): Promise<readonly Moved[]> {
  const { ratios } = await readBaseline()
  return comparable(run).map(({ id, ratio: now }) => {
    const known = ratios[id]
    if (known === undefined) return { id, before: NaN, now, change: NaN, verdict: 'new' }
    const change = known.lowerIsBetter === true ? known.ratio / now : now / known.ratio
    const { least, most } = unchangedFrom(known)
    const hasMoved = now < least || now > most
    const verdict = !hasMoved ? 'same' : change > 1 ? 'better' : 'worse'
    return { id, before: known.ratio, now, change, verdict }
  })
}
