/**
 * Says where a cluster's data comes from, for the status, a metric and the headers of its backups. A new cluster either
 * starts empty, or restores a backup (first-restore.ts). The cluster that made that backup is a "former cluster".
 */
import type { Context } from '../../engine/plugin.ts'
import type { Ancestry, Header } from './format/header.ts'

/** Describes the backup with which a cluster began. Every member has it as `ctx.state.origin`. */
export interface Origin {
  readonly name: string
  /** When the backup was started, and when it was restored; in ms since 1970 UTC. */
  readonly createdMs: number
  readonly restoredMs: number
  /** Names of damaged files that may have been newer backups. */
  readonly damaged: readonly string[]
  /**
   * Ids of the clusters that this cluster's data comes from, the latest first. A client that was connected to one of
   * them accepts this cluster as its successor.
   */
  readonly formerClusters: readonly string[]
  /**
   * Which backups this cluster and its former clusters have restored.
   * COMPAT(data, e3792eb9): it is absent in a cluster that was founded by that build.
   */
  readonly ancestry?: Ancestry
}

export const originOf = ({ state }: Pick<Context, 'state'>): Origin | undefined =>
  state.origin as Origin | undefined

/** Returns the fields for the header of this cluster's backups that say where its data comes from. */
export function descentOf(ctx: Pick<Context, 'state'>): Pick<Header, 'formerClusters' | 'ancestry'> {
  const origin = originOf(ctx)
  if (origin !== undefined) {
    const ancestry = origin.ancestry ?? ancestrySince(origin.createdMs)
    // Never date the restore before the backup. That could happen if the former cluster's clock was ahead.
    const restoredMs = Math.max(origin.restoredMs, origin.createdMs)
    return { formerClusters: origin.formerClusters, ancestry: { ...ancestry, restoredMs } }
  }
  const { foundedMs, beganAs } = ctx.state
  if (foundedMs === undefined) return {}
  // `isUnasked` means that the cluster started empty only because it found no backup. The operator has not chosen to
  // give up the old data, so an older backup that turns up later still counts.
  const isUnasked = beganAs === 'empty' ? true : undefined
  return { ancestry: { ...ancestrySince(foundedMs), isUnasked } }
}

/** An ancestry that lists no earlier restores. */
const ancestrySince = (beganMs: number): Ancestry => ({ branches: [], passedOver: [], beganMs })

/** How old the backup was when it was restored. Any writes between those two times may be lost. */
export const ageSecondsOf = ({ createdMs, restoredMs }: Origin): number =>
  Math.max(0, restoredMs - createdMs) / 1000

/** Returns the field `foundedFrom` for `reports.backup` in the status, if this cluster began with a backup. */
export function originReport(ctx: Context): object {
  const origin = originOf(ctx)
  if (origin === undefined) return {}
  const { name, createdMs, damaged } = origin
  const createdAt = new Date(createdMs).toISOString()
  return { foundedFrom: { name, createdAt, ageSeconds: ageSecondsOf(origin), damaged } }
}

export function addFoundingAgeGauge(ctx: Context): void {
  ctx.metrics.gauge({
    name: 'founding_age',
    unit: 'seconds',
    help: 'Age of the backup that this cluster restored when it was founded; absent if it restored none',
    collect: (set) => {
      const origin = originOf(ctx)
      if (origin !== undefined) set(ageSecondsOf(origin))
    },
  })
}
