/** How speed and memory change with the number of keys and of members. */
import { growthByKeys } from '../growth/keys.ts'
import { growthByMembers } from '../growth/members.ts'
import { inSequence, type Suite } from '../suite.ts'

export const growthSuite: Suite = inSequence([growthByKeys, growthByMembers])
