/** The indexes of a plugin's slice on this node: lists them, estimates look-ups, and builds them. */
import { ConcordError } from '../../errors.ts'
import { addUse, countKeys, indexOf, indexesOf, memoryUse, indexRanges } from '../../machine/index.ts'
import { checkFits } from '../../node/memory-quota.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { PluginIndexes } from './slice.ts'

/** @param log throws `NOT_READY` until the node runs. */
export const pluginIndexes = (plugin: string, log: () => ReplicatedLog): PluginIndexes => ({
  list: () => indexesOf(log().machine, plugin),
  count: ({ name, members }, prefix) => {
    const index = indexOf(log().machine, plugin, name)
    return index?.isBuilt === true
      ? index.count(indexRanges(index.definition, members, { prefix }))
      : undefined
  },
  countKeys: (prefix) => countKeys(log().machine.users, prefix),
  checkFits: (prefix) => {
    const { users } = log().machine
    const count = countKeys(users, prefix)
    if (count === 0) return
    const heapBytes = Math.round((users.order.heapBytes * count) / users.count)
    const after = addUse(memoryUse(log().machine), { bytes: heapBytes, heapBytes })
    checkFits('this index', log().status().memory, after, after)
  },
  build: async (name) => {
    const running = log()
    // Looked up again after each step: the index may have been dropped or replaced.
    for (;;) {
      if (running.isStopped) throw new ConcordError('STOPPED', 'this node has stopped')
      const index = indexOf(running.machine, plugin, name)
      if (index === undefined || index.isBuilt) return
      index.catchUp(running.machine.users)
      await running.pause()
    }
  },
})
