/** The CPU time and wake-ups per second of a node, and of Redis, while no client makes a call. */
import { setTimeout as sleep } from 'node:timers/promises'
import { startRedis } from '../peers/redis.ts'
import { merge, type Suite } from '../suite.ts'
import { startNode, startThree } from './nodes.ts'
import { type Figures, resultOf } from './rounds.ts'
import { usedBy } from './usage.ts'

/** V8 collects its garbage some seconds after a start. */
const SETTLE_MS = 12_000
const ROUND_MS = 2000

export const idling: Suite = async ({ quick, plan }, say) => {
  await using stack = new AsyncDisposableStack()
  say('idling')
  const redis = (await startRedis(stack, 'socket'))!
  const nodes = [await startNode(stack), await startThree(stack)]
  for (const { db } of nodes) await db.put('key', 1)
  const rounds = await idleRounds([[redis.pid], ...nodes.map(({ pids }) => pids)], plan.rounds, quick)
  return merge(
    ['idle node', 'idle member of three'].map((what, at) =>
      resultOf(
        what,
        rounds.map((round) => [round[at + 1]!, round[0]!]),
      ),
    ),
  )
}

/** Measures all groups of processes at the same time. For each round and group, the figures of one process. */
export async function idleRounds(
  groups: readonly (readonly number[])[],
  count: number,
  quick: boolean,
): Promise<Figures[][]> {
  if (!quick) await sleep(SETTLE_MS)
  const rounds: Figures[][] = []
  while (rounds.length < count) {
    const [before, fromMs] = [groups.map(usedBy), performance.now()]
    await sleep(quick ? ROUND_MS / 4 : ROUND_MS)
    const seconds = (performance.now() - fromMs) / 1000
    rounds.push(
      groups.map((pids, at) => {
        const [{ cpuMicros, wakeups }, share] = [usedBy(pids), seconds * pids.length]
        return {
          'CPU time, µs a second': (cpuMicros - before[at]!.cpuMicros) / share,
          'wake-ups, a second': (wakeups - before[at]!.wakeups) / share,
        }
      }),
    )
  }
  return rounds
}
