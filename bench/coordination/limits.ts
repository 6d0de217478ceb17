/** The CPU time of `db.limit`, compared with that of `increment`. */
import { expect, interleave } from '../measure.ts'
import type { Suite } from '../suite.ts'
import { randomKeys } from '../values.ts'
import { caseOf, costOf, openCoordination } from './cases.ts'

const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const
const CALLERS = 256
const KEYS = randomKeys(1024)

const keyAt = (n: number): string => KEYS[n % KEYS.length]!

/** No call is refused: a refusal writes nothing, and is cheaper. */
export const limitCosts: Suite = async ({ plan }, say) => {
  say('limits')
  await using store = await openCoordination()
  const { db } = store
  const increment = caseOf('increment', CALLERS, async (n) => {
    const result = await db.increment(keyAt(n))
    expect(result.ok, 'increment', result)
  })
  const cases = ALGORITHMS.map((algorithm) => {
    const options = { limit: 100_000, window: 86_400, algorithm }
    return caseOf(`limit, ${algorithm}`, CALLERS, async (n) => {
      const result = await db.limit(keyAt(n), options)
      expect(result.ok && result.used > 0, 'limit', result)
    })
  })
  const measured = await interleave([increment, ...cases], plan)
  const ratios = cases.map((each, at) =>
    costOf(`limit, ${ALGORITHMS[at]} / increment`, measured, each, increment),
  )
  return { measured, ratios }
}
