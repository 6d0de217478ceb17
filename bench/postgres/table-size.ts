/** The size of the tables while the same keys are overwritten, with the default config and PostgreSQL's defaults. */
import { setTimeout as sleep } from 'node:timers/promises'
import { absolute } from '../ratios.ts'
import { fill, strings } from '../subject.ts'
import type { Suite } from '../suite.ts'
import { openNode, sizeOfTables, startServer } from './server.ts'

const MIB = 2 ** 20
const KEYS = 1024
const VALUE_BYTES = 1024
/** Each writes all keys once: 1 MiB. */
const PASSES = 480
const QUICK_PASSES = 8
/** A steady 25 MiB a second. */
const PASS_MS = 40
const QUARTERS = [1, 2, 3, 4]

export const tableSize: Suite = async ({ quick }, say) => {
  await using stack = new AsyncDisposableStack()
  const server = await startServer(stack)
  const db = await openNode(stack, server, 'size')
  const passes = quick ? QUICK_PASSES : PASSES
  say(`${passes} MiB of overwrites`)
  const records = strings(VALUE_BYTES, KEYS)
  const peaks: number[] = []
  for (const _ of QUARTERS) {
    let peak = 0
    for (let pass = 1; pass <= passes / 4; pass++) {
      await Promise.all([fill(db, records), sleep(PASS_MS)])
      if (pass % 5 === 0 || quick) peak = Math.max(peak, await sizeOfTables(server))
    }
    peaks.push(peak)
  }
  const facts = QUARTERS.map(
    (quarter, at) =>
      [
        `largest size of the tables up to ${(quarter * passes) / 4} MiB written, MiB`,
        peaks[at]! / MIB,
      ] as const,
  )
  // It would be 2 if nothing were deleted.
  const growth = absolute('on PostgreSQL: size of the tables after twice the overwrites', [
    peaks[3]! / peaks[1]!,
  ])
  return { measured: [], ratios: [growth], facts: Object.fromEntries(facts) }
}
