/** The cost of locks, rate limits and mirrors. */
import { limitCosts } from '../coordination/limits.ts'
import { lockCosts } from '../coordination/locks.ts'
import { mirrorReads } from '../coordination/mirror.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

const PARTS: readonly Suite[] = [lockCosts, limitCosts, mirrorReads]

export const coordinationSuite: Suite = async (settings, say) => {
  const results: SuiteResult[] = []
  for (const part of PARTS) results.push(await part(settings, say))
  return merge(results)
}
