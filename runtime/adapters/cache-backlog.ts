/**
 * The backlog of removals for an adapter that opens its store on demand. `db.cache` can repeat only the removals that have
 * reached it.
 */
import type { Store } from '../../engine/api/store.ts'
import { RemovalBacklog } from '../../engine/helpers/removal-backlog.ts'
import { systemPorts } from '../system/system-ports.ts'

export type Cache = ReturnType<Store['cache']>

/** @param givesUp whether the store will never be open after this error. */
export function backlogFor(open: () => Promise<Cache>, givesUp: (error: unknown) => boolean): RemovalBacklog {
  return new RemovalBacklog(systemPorts.clock, {
    timeoutMs: 5000,
    givesUp,
    async apply(removal, timeoutMs) {
      const cache = await open()
      if (removal.op === 'invalidate') return cache.invalidate({ tags: removal.tags, timeoutMs })
      if (removal.op === 'delete')
        return Promise.all(removal.keys.map((key) => cache.delete(key, { timeoutMs })))
      return cache.clear({ timeoutMs })
    },
  })
}
