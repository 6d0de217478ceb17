/** Keeps fencing tokens rising in a cluster that does not continue the state with the highest revision of its name. */
import type { Context, FoundingCall } from '../../../engine/plugin.ts'
import type { Point } from '../format/header.ts'
import { historyOf } from './history.ts'
import type { Evidence } from './questions.ts'

async function* nothing(): AsyncGenerator<Uint8Array> {}

/**
 * Skips as many revisions as the restore of `highest` would, and changes no key. In a new cluster, this also takes the
 * first revision from the clock, even without `highest`.
 */
export async function skipRevisions(
  state: Pick<FoundingCall, 'restore'>,
  highest: Pick<Point, 'cluster' | 'revision' | 'createdMs'> | undefined,
): Promise<void> {
  const { cluster, revision, createdMs: skipsSinceMs } = highest ?? {}
  await state.restore(nothing(), {
    prefix: undefined,
    clusterTime: 0,
    elapsedMs: 0,
    cluster,
    revision,
    skipsSinceMs,
  })
}

/**
 * Skips revisions if an operator has chosen this cluster while it runs. A member skips them when it starts, but no start follows
 * such a choice.
 */
export async function skipIfChosen({ state, store }: Context, evidence: Evidence): Promise<void> {
  const { choice, highest } = historyOf(evidence, state.clusterName)
  const { ready, clusterId, revision } = await store.status()
  if (ready && choice?.chosen === clusterId && revision < (highest?.revision ?? 0))
    await skipRevisions(state, highest)
}
