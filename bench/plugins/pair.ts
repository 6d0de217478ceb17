/**
 * Measures a node with plugins beside one without, and sends the result. A process has no more than these two, because
 * all nodes of a process share their compiled code, which other sets of plugins would affect.
 *
 * Arguments: name and config of the plugins, and the plan, as JSON.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Config } from '../../runtime/index.ts'
import { type Case, interleave, type Plan } from '../measure.ts'
import { operations } from '../operations.ts'
import { compare } from '../ratios.ts'
import { openSubject, strings } from '../subject.ts'
import { merge, type SuiteResult } from '../suite.ts'

/** Not measured: the compiler needs a few seconds until it has optimized all that a call runs through. */
const WARM_UP_ROUNDS = 8
/** Pause between the turns of the two nodes, in ms: the first may still have to write its audit log, or a snapshot. */
const PAUSE_MS = 50

const [name = '', plugins = '', given = ''] = process.argv.slice(2)
const plan = JSON.parse(given) as Plan
const records = strings(100)

const result = await measure()
process.send?.(result, () => process.disconnect?.())

async function measure(): Promise<SuiteResult> {
  await using stack = new AsyncDisposableStack()
  const open = (kind: string, config: Config) => openSubject(stack, 'fsync', { ...records, kind }, config)
  const openWith = () => open(`with ${name}`, { plugins: JSON.parse(plugins) })
  const openWithout = () => open(`without ${name}`, {})
  // The order may matter, so it differs between processes.
  const early = Math.random() < 0.5 ? await openWith() : undefined
  const subjects = [await openWithout(), early ?? (await openWith())]
  const results: SuiteResult[] = []
  for (const operation of ['put', 'get'] as const) {
    const cases = inTurns(subjects.map((subject) => operations[operation](subject, 256)))
    await interleave(cases, { ...plan, rounds: WARM_UP_ROUNDS })
    const measured = await interleave(cases, plan)
    const [without, beside] = measured.map(({ id }) => id)
    const pair = { id: `${operation}: ${name} / no plugins`, of: beside!, against: without! }
    const ratios = compare(measured, [pair, { ...pair, id: `${pair.id}, CPU`, by: 'cpu' }])
    results.push({ measured, ratios })
  }
  return merge(results)
}

/** Pauses whenever it is the turn of another case. */
function inTurns(cases: readonly Case[]): readonly Case[] {
  let last: Case | undefined
  return cases.map((each) => ({
    ...each,
    prepare: async () => {
      if (last !== each) await sleep(PAUSE_MS)
      last = each
    },
  }))
}
