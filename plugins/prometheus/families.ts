/** All metric families of the plugin, by the set of names to which they belong. */
import { calls, disk, members, node, raft, safety, store } from './current-names.ts'
import type { Family } from './family.ts'
import { processFamilies } from './process-metrics.ts'
import { seed, seedCounts, seedDurations } from './seed-names.ts'

const of = (...groups: readonly Readonly<Record<string, Family>>[]): readonly Family[] =>
  groups.flatMap((group) => Object.values(group))

export const families = {
  current: of(calls, raft, members, disk, store, node, safety),
  process: of(processFamilies),
  seed: of(seedDurations, seedCounts, seed),
} as const
