/** What one call at a time, one start and one idle second cost, beside Redis. Needs Linux, for the figures of /proc. */
import { skipped } from '../peers/peer.ts'
import { versionOfServer } from '../servers.ts'
import { durableCalls, limitCalls } from '../single/calls.ts'
import { idling } from '../single/idling.ts'
import { build } from '../single/nodes.ts'
import { starts } from '../single/starts.ts'
import { inSequence, merge, type Suite } from '../suite.ts'

export const singleSuite: Suite = async (settings, say) => {
  if (process.platform !== 'linux' || versionOfServer('redis-server') === undefined) {
    skipped('the suite single', 'it needs Linux and redis-server')
    return merge([])
  }
  say('building')
  build()
  return inSequence([durableCalls, limitCalls, idling, starts])(settings, say)
}
