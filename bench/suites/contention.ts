/**
 * Transactions that change the same keys: how many succeed per second, and how often their functions run for each
 * success. Without a disk, in order to measure only the cost of contention.
 */
import type { Store } from '../../runtime/index.ts'
import { type Case, expect, interleave } from '../measure.ts'
import { spread } from '../spread.ts'
import { type Ratio, compare } from '../ratios.ts'
import { openStore } from '../stores.ts'
import type { Suite } from '../suite.ts'
import { scatter } from '../values.ts'

const CALLERS = [1, 16, 256, 2048]
const KEYS = [1, 10, 1000]
/** On one key: the number of callers in the target. */
const TARGET_CALLERS = 500
/** Long enough for every caller: on one key the last of 2048 waits for all others. */
const TIMEOUT_MS = 120_000

interface Contention {
  readonly case: Case
  readonly keys: readonly string[]
  succeeded: number
  runs: number
  /** One for each slice. */
  readonly runsPerSuccess: number[]
}

export const contentionSuite: Suite = async ({ plan }, say) => {
  await using store = await openStore('memory')
  const db = store.db.with({ timeoutMs: TIMEOUT_MS })
  const all: Contention[] = []
  for (const keys of KEYS) for (const callers of CALLERS) all.push(contentionOf(db, callers, keys))
  all.push(contentionOf(db, TARGET_CALLERS, 1))
  say(`${all.length} pairs of callers and keys`)
  const measured = await interleave(
    all.map((each) => each.case),
    plan,
  )
  for (const {
    case: { id },
    keys,
    succeeded,
  } of all) {
    const sums = await db.getMany<number>(keys.slice(0, 500))
    const rest = await db.getMany<number>(keys.slice(500))
    const sum = [...sums, ...rest].reduce<number>((total, found) => total + (found ?? 0), 0)
    expect(sum === succeeded, `${id}: the sum of ${succeeded} transactions`, sum)
  }
  const alone = all[0]!.case.id
  const ratios = compare(
    measured,
    all.slice(1).map(({ case: { id } }) => ({ id: `${id} / 1 caller`, of: id, against: alone })),
  )
  return { measured, ratios: [...ratios, ...all.map(runsOf)] }
}

/** Each call adds 1 to one of the keys. */
function contentionOf(db: Store, callers: number, count: number): Contention {
  const id = `txn, ${callers} callers on ${count} ${count === 1 ? 'key' : 'keys'}, memory`
  const keys = Array.from({ length: count }, (_, i) => `${id}: ${i}`)
  const found = { succeeded: 0, runs: 0 }
  const runsPerSuccess: number[] = []
  let before = { ...found }
  const one: Case = {
    id,
    callers,
    conditions: { durable: 'memory', valueBytes: 8 },
    prepare() {
      const succeeded = found.succeeded - before.succeeded
      if (succeeded > 0) runsPerSuccess.push((found.runs - before.runs) / succeeded)
      before = { ...found }
    },
    async caller(work) {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const key = keys[scatter(i, CYCLE) % count]!
        const sum = await db.txn(async (tx) => {
          found.runs++
          const next = ((await tx.get<number>(key)) ?? 0) + 1
          tx.put(key, next)
          return next
        })
        expect(sum > 0, 'txn', sum)
        found.succeeded++
      }
    },
  }
  return {
    case: one,
    keys,
    runsPerSuccess,
    get succeeded() {
      return found.succeeded
    },
    get runs() {
      return found.runs
    },
  }
}

/** More items than there are keys, so that `scatter` reaches each of them. */
const CYCLE = Array.from({ length: 1024 })

function runsOf({ case: { id }, runs, succeeded, runsPerSuccess }: Contention): Ratio {
  const { low, high } = spread(runsPerSuccess)
  return {
    id: `runs per success: ${id}`,
    of: 'runs of the function',
    against: 'transactions that succeeded',
    ratio: runs / succeeded,
    low,
    high,
    lowerIsBetter: true,
  }
}
