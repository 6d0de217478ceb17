/** The cost of locks, rate limits and mirrors. */
import { mirrorReads } from '../coordination/mirror.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

const PARTS: readonly Suite[] = [mirrorReads]

export const coordinationSuite: Suite = async (settings, say) => {
  const results: SuiteResult[] = []
  for (const part of PARTS) results.push(await part(settings, say))
  return merge(results)
}
