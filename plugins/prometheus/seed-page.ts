/** Writes the metric families of `names: 'seed'`, from the same data as the current ones. */
import type { CallKind } from './calls.ts'
import type { Sources } from './current-page.ts'
import { labelled, type Page } from './page.ts'
import type { RecentQuantiles } from './recent.ts'
import { seed, seedCounts, seedDurations } from './seed-names.ts'
import type { Timings } from './histograms.ts'

/** Yields like `writeCurrent`. */
export function* writeSeed(page: Page, sources: Sources, recent: RecentQuantiles): Generator<void> {
  const { figures, events, calls, about } = sources
  for (const [operation, family] of Object.entries(seedDurations)) {
    page.family(family)
    for (const [labels, timings] of seriesOf(calls.of(operation))) {
      summary(page, timings, recent, labels)
      yield
    }
  }
  for (const [operation, family] of Object.entries(seedCounts)) {
    page.family(family)
    for (const [labels, timings] of seriesOf(calls.of(operation))) page.add(timings.total, labels)
  }
  page.family(seed.applyDuration)
  for (const [kind, timings] of events.applied)
    summary(page, timings, recent, labelled(['operation'], [kind]))
  page.family(seed.applyCount)
  for (const [kind, timings] of events.applied) page.add(timings.total, labelled(['operation'], [kind]))
  const named = labelled(['node'], [about.nodeId])
  page.family(seed.snapshotCreated).add(events.snapshot.createdBytes, named)
  page.family(seed.snapshotInstalled).add(events.snapshot.installedBytes, named)
  page.family(seed.size).add(figures.store.keys)
  page.family(seed.memory).add(figures.store.memoryBytes)
  page.family(seed.memberCount).add(figures.members.length)
  page.family(seed.commitIndex).add(figures.raft.commitIndex)
  page.family(seed.isLeader).add(figures.raft.role === 'leader' ? 1 : 0)
}

function seriesOf(kinds: readonly CallKind[]): readonly (readonly [labels: string, timings: Timings])[] {
  return kinds.flatMap(({ consistency, hasTtl, ok, error }) =>
    Object.entries({ ok, error }).map(([result, timings]) => {
      const more = {
        ...(hasTtl !== undefined && { has_ttl: String(hasTtl) }),
        ...(consistency && { consistency }),
      }
      const labels = { result, ...more }
      return [labelled(Object.keys(labels), Object.values(labels)), timings] as const
    }),
  )
}

function summary(page: Page, timings: Timings, recent: RecentQuantiles, labels: string): void {
  page.quantiles(recent.quantiles(timings), labels)
  page.totals(timings.sumMs, timings.total, labels)
}
