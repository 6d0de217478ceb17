/** Compares this checkout with another build. Each has its own processes, and the two take short turns. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { buildOf, PREVIOUS_BUILD } from '../../scripts/previous-build.ts'
import { onEarlyExit } from '../cleanup.ts'
import { clearProgress, progress } from '../progress.ts'
import { ROOT } from '../publish/quotes.ts'
import { plain, table } from '../report.ts'
import { build } from '../single/nodes.ts'
import type { Figures } from '../single/rounds.ts'
import { spread } from '../spread.ts'
import { alternate, type TurnCounts } from '../turns.ts'
import { GROUPS } from './groups.ts'
import { LIMIT, verdictOf } from './verdict.ts'

const TURNS = { warm: 10, measured: 12 }
/** The groups whose turns take long. In `start`, each turn starts a process, which leaves nothing to warm. */
const FEWER_TURNS: Readonly<Record<string, TurnCounts>> = {
  features: { warm: 2, measured: 6 },
  start: { warm: 0, measured: 3 },
}

interface Options {
  /** A commit, or the directory of a built checkout. */
  readonly reference: string | undefined
  /** The one group to measure. */
  readonly only: string | undefined
  /** The least number of pairs of processes. */
  readonly processes: number
}

/** One figure of a case, with an item for each pair of processes. */
interface Row {
  readonly name: string
  readonly ours: number[]
  readonly theirs: number[]
  readonly ratios: number[]
}

interface Side {
  readonly cases: readonly string[]
  turn(name: string): Promise<Figures>
}

/** Prints the figures. @returns false if one is worse than that of the reference. */
export async function compare({ reference = PREVIOUS_BUILD, only, processes }: Options): Promise<boolean> {
  if (process.platform !== 'linux') throw new Error('compare needs Linux, for the figures of /proc')
  const groups = Object.keys(GROUPS)
  if (only !== undefined && !groups.includes(only))
    throw new Error(`--only: found ${only}, expected one of ${groups.join(', ')}`)
  // Also makes a signal end the process by `exit`, at which `buildOf` removes its directory.
  onEarlyExit(clearProgress)
  const checkout = existsSync(reference) ? resolve(reference) : buildOf(reference)
  build()
  if (!existsSync(join(checkout, 'dist/runtime/index.js')))
    throw new Error(`${checkout} has no build: run "npm run build" there`)
  const lines: string[][] = []
  for (const group of only === undefined ? groups : [only]) {
    for (const [id, { ours, theirs, ratios }] of await measureGroup(checkout, group, processes)) {
      const medians = [ours, theirs, ratios].map((each) => plain(spread(each).median))
      lines.push([verdictOf(ratios), id, ...medians, ratios.map((ratio) => ratio.toFixed(2)).join(' ')])
    }
  }
  clearProgress()
  console.log(table(['', 'less is better', 'this build', reference, 'ratio', 'by pair'], lines))
  const [worse, noisy] = ['worse', 'noisy'].map(
    (kind) => lines.filter(([verdict]) => verdict === kind).length,
  )
  console.log(
    `\n${worse} of ${lines.length} figures are worse (limit ${LIMIT}), ${noisy} noisy; ${Math.round(process.uptime())} s`,
  )
  return worse === 0
}

/** Measures all cases, and then the suspect ones in new processes until each has a verdict. */
async function measureGroup(checkout: string, group: string, leastPairs: number): Promise<Map<string, Row>> {
  const rows = new Map<string, Row>()
  for (let pair = 0; ; pair++) {
    const suspects = [...rows.values()].filter(({ ratios }) => verdictOf(ratios) === 'suspect')
    if (pair >= leastPairs && suspects.length === 0) return rows
    await using stack = new AsyncDisposableStack()
    const sides = await Promise.all([startSide(stack, ROOT, group), startSide(stack, checkout, group)])
    for (const name of pair < leastPairs ? sides[0].cases : new Set(suspects.map((row) => row.name))) {
      progress(`${group}: ${name}, pair ${pair + 1}`)
      const rounds = await alternate(
        () => sides[0].turn(name),
        () => sides[1].turn(name),
        FEWER_TURNS[group] ?? TURNS,
      )
      for (const figure of Object.keys(rounds[0]![0])) {
        const id = `${group}: ${name}: ${figure}`
        const row = rows.get(id) ?? { name, ours: [], theirs: [], ratios: [] }
        row.ours.push(spread(rounds.map(([ours]) => ours[figure]!)).median)
        row.theirs.push(spread(rounds.map(([, theirs]) => theirs[figure]!)).median)
        row.ratios.push(spread(rounds.map(([ours, theirs]) => ours[figure]! / theirs[figure]!)).median)
        rows.set(id, row)
      }
    }
  }
}

async function startSide(stack: AsyncDisposableStack, checkout: string, group: string): Promise<Side> {
  const child = fork(new URL('./side.ts', import.meta.url), [resolve(checkout), group])
  stack.defer(async () => {
    if (child.kill()) await once(child, 'exit')
  })
  const ended = once(child, 'exit').then(([code, signal]) => {
    throw new Error(`the group ${group} of ${checkout} ended with ${signal ?? code}`)
  })
  const nextReply = async <T>(): Promise<T> => (await Promise.race([once(child, 'message'), ended]))[0] as T
  return {
    cases: await nextReply(),
    turn(name) {
      child.send(name)
      return nextReply()
    },
  }
}
