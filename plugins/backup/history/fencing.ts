/** Keeps fencing tokens rising in a cluster that does not continue the state with the highest revision of its name. */
import type { FoundingCall } from '../../../core/plugin.ts'
import type { Point } from '../format/header.ts'

async function* nothing(): AsyncGenerator<Uint8Array> {}

/** Skips as many revisions as the restore of `highest` would, and changes no key. */
export async function skipRevisions(
  state: Pick<FoundingCall, 'restore'>,
  highest: Pick<Point, 'cluster' | 'revision' | 'createdMs'> | undefined,
): Promise<void> {
  if (highest === undefined) return
  const { cluster, revision, createdMs: skipsSinceMs } = highest
  await state.restore(nothing(), {
    prefix: undefined,
    clusterTime: 0,
    elapsedMs: 0,
    cluster,
    revision,
    skipsSinceMs,
  })
}
