/** The indexes of a plugin's slice on this node: lists them, estimates look-ups, checks and builds them. */
import { quote } from '../../../core/base/quote.ts'
import { stoppedError } from '../../node/state-errors.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import {
  FieldIndex,
  type IndexDefinition,
  addUse,
  countKeys,
  indexOf,
  indexesOf,
  memoryUse,
  memoryUseOfIndex,
  indexRanges,
} from '../../../core/machine/index.ts'
import { checkFits } from '../../node/large-changes.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { IndexCheck, indexCheckOf, maxCheckSteps } from '../../calls/scan/index-check.ts'
import { isSameIndex } from '../../calls/scan/key-scan.ts'
import { OWN_READ, refusedFor, tapsWrite } from '../../calls/access/transforms.ts'
import type { WriteHolds } from '../../calls/order/write-holds.ts'
import { MESSAGE_PREFIX } from '../../helpers/message-keys.ts'
import type { PluginIndexes } from './slice.ts'

/** @param log throws `NOT_READY` until the node runs. */
export const pluginIndexes = (
  plugin: string,
  log: () => ReplicatedLog,
  hooks: () => Hooks,
  holds: WriteHolds,
): PluginIndexes => ({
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
    checkRoom(log(), Math.round((users.order.heapBytes * count) / users.count))
  },
  checkValues: async (name, definition) => {
    const [running, taps] = [log(), hooks().read]
    if (!indexesOf(running.machine, plugin).some((index) => index.name === name))
      await checkSize(running, plugin, name, new FieldIndex(definition))
    if (!taps.concernsPrefix(definition.prefix)) return
    const index = indexOf(running.machine, plugin, name)
    const exists = index !== undefined && isSameIndex(definition, index.definition)
    let check = exists ? indexCheckOf(index, OWN_READ) : new IndexCheck(definition)
    const maxSteps = exists ? Math.ceil(maxCheckSteps(running.machine, definition)) : 0
    for (let steps = 1; ; steps++) {
      if (running.isStopped) throw stoppedError(running.stopCause)
      // No write reaches a check of its own, so that one always ends.
      if (steps === maxSteps || !check.holdsFor(OWN_READ)) check = new IndexCheck(definition)
      const verdict = check.step(running.machine, taps, OWN_READ)
      if (verdict === 'sound') return
      if (verdict !== 'pending') {
        // A mask: the stored values are the true ones, and a scan finds out whether its caller may use the index.
        if (verdict.isByCaller && !tapsWrite(hooks(), verdict.plugin)) return
        const reason = `transforms values below ${quote(definition.prefix)}, so the index ${quote(name)} cannot find them by their fields, or keep them unique`
        throw refusedFor(verdict.plugin, reason, { index: name })
      }
      await running.pause()
    }
  },
  build: async (name) => {
    const running = log()
    // Looked up again after each step: the index may have been dropped or replaced.
    for (;;) {
      if (running.isStopped) throw stoppedError(running.stopCause)
      const index = indexOf(running.machine, plugin, name)
      if (index === undefined || index.isBuilt) return
      index.hasRoom = (heapBytes) => running.memory.refusalOfIndex(heapBytes) === undefined
      index.catchUp(running.machine.users)
      if (index.isTooLarge) throw running.memory.refusalOfIndex(index.neededBytes)!
      await running.pause()
    }
  },
  require: (name, definition, create) => {
    const isInForce = inForceTest(log, `${plugin}/${name}`, definition)
    holds.add({
      covers: (write) => {
        if (!write.key.startsWith(definition.prefix) || write.op === 'touch' || isInForce()) return false
        // Messages and locks are kept among the users' keys, and must not stop for an index on all keys.
        return !write.key.startsWith(MESSAGE_PREFIX) && !hooks().records.hidesWrite(write)
      },
      pass: async (deadline) => {
        // A node that is behind may only not have seen the index yet.
        await log().readPoint('leader', 0, deadline)
        if (!isInForce()) await create(deadline)
      },
    })
  },
})

/** Returns a test of whether the unique index checks writes. It runs for each write, so it compares definitions once. */
function inForceTest(log: () => ReplicatedLog, id: string, definition: IndexDefinition): () => boolean {
  let equalDefinition: IndexDefinition | undefined
  return () => {
    const index = log().machine.indexes.get(id)
    if (index?.unique?.isInForce !== true) return false
    if (index.definition !== equalDefinition && !isSameIndex(definition, index.definition)) return false
    equalDefinition = index.definition
    return true
  }
}

/** Counts the entries of a new index in steps, and throws `MEMORY_FULL` as soon as they exceed the quota. */
async function checkSize(
  log: ReplicatedLog,
  plugin: string,
  name: string,
  planned: FieldIndex,
): Promise<void> {
  for (;;) {
    if (log.isStopped) throw stoppedError(log.stopCause)
    const isCounted = planned.measure(log.machine.users)
    // The index may have been created meanwhile, and must not count twice.
    const heapBytes = planned.neededBytes - (indexOf(log.machine, plugin, name)?.heapBytes ?? 0)
    if (planned.neededBytes > 0)
      checkRoom(log, heapBytes, planned.definition.unique ? planned.measuredEntries : 0)
    if (isCounted) return
    await log.pause()
  }
}

function checkRoom(log: ReplicatedLog, heapBytes: number, uniqueEntries = 0): void {
  const after = addUse(memoryUse(log.machine), memoryUseOfIndex(heapBytes, uniqueEntries))
  checkFits('this index', log.status().memory, after, after)
}
