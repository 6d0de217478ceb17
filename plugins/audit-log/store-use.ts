/** Tells the writer how much of its volume the store uses. */
import { storeNeeds } from '../../engine/helpers/volume-sizes.ts'
import type { Context } from '../../engine/plugin.ts'
import type { StoreUse } from './writer/room.ts'

/** Time for which the figures are used again, in milliseconds. */
const FRESH_MS = 250

/** Returns a function that reads the store's figures. It gives undefined for a store without files, and until the node runs. */
export function storeUseOf(ctx: Context): () => StoreUse | undefined {
  const { dataDir } = ctx.node
  let use: StoreUse | undefined
  let readMs = -Infinity
  return () => {
    if (dataDir === undefined || ctx.clock.monotonicMs() - readMs < FRESH_MS) return use
    try {
      const { diskBytes, snapshotBytes, volumeBytes } = ctx.figures().log
      if (volumeBytes)
        use = {
          dataDir,
          logBytes: diskBytes ?? 0,
          neededBytes: storeNeeds(volumeBytes, diskBytes ?? 0, snapshotBytes ?? 0),
          volumeBytes,
        }
      readMs = ctx.clock.monotonicMs()
    } catch {} // the node is still starting, or has stopped
    return use
  }
}
