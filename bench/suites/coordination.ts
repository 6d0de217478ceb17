/** The cost of locks, rate limits and mirrors. */
import { limitCosts } from '../coordination/limits.ts'
import { lockCosts } from '../coordination/locks.ts'
import { mirrorReads } from '../coordination/mirror.ts'
import { inSequence, type Suite } from '../suite.ts'

export const coordinationSuite: Suite = inSequence([lockCosts, limitCosts, mirrorReads])
