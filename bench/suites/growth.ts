/** How speed and memory change with the number of keys, of members and of mirrors. */
import { growthByKeys } from '../growth/keys.ts'
import { growthByMembers } from '../growth/members.ts'
import { growthByMirrors } from '../growth/mirrors.ts'
import { inSequence, type Suite } from '../suite.ts'

export const growthSuite: Suite = inSequence([growthByKeys, growthByMembers, growthByMirrors])
