/** For tests that run a part of a plugin without a node. */
import { ReadBudget } from '../../engine/node/read-budget.ts'
import { ReadMemory } from '../../engine/node/read-memory.ts'
import { ManualClock } from './clock.ts'

/** The memory of a caller in this process, with room for everything. */
export const ampleMemory = (): ReadMemory =>
  new ReadMemory(new ReadBudget(new ManualClock(), () => Infinity), 'test', false)
