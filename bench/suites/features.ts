/**
 * The rows of features/rows.ts, each beside its floor. Needs Linux, for the CPU time of the commands.
 *
 * A floor is a simpler way to do about the same work, such as a `getMany` beside a page of `entries()`. Each row has
 * stores of its own, in this process. The CPU time is that of all its threads and of the commands that it runs. Linux
 * counts the time of a command in steps of 10 ms.
 */
import { featureRows } from '../features/rows.ts'
import { skipped } from '../peers/peer.ts'
import { build } from '../single/nodes.ts'
import { resultOf } from '../single/rounds.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'
import { alternate } from '../turns.ts'

const WARM_TURNS = 3
const QUICK_SHARE = 0.01

export const featuresSuite: Suite = async ({ quick, plan }, say) => {
  if (process.platform !== 'linux') {
    skipped('the suite features', 'it needs Linux')
    return merge([])
  }
  say('building')
  build()
  const results: SuiteResult[] = []
  for (const [what, row] of Object.entries(featureRows(quick ? QUICK_SHARE : 1))) {
    say(what)
    await using stack = new AsyncDisposableStack()
    const { feature, floor } = await row.prepare(stack)
    const rounds = await alternate(feature, floor, { warm: quick ? 0 : WARM_TURNS, measured: plan.rounds })
    results.push(resultOf(what, rounds, row.against))
  }
  return merge(results)
}
