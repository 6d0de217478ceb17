/** Stores with values of 1 MiB. Each put is one entry of the log, so a difference of indexes is a size in MiB. */
import type { Store } from '../../runtime/index.ts'
import { until } from './until.ts'

export const MiB = 1024 * 1024
/** The largest value has 1 MiB including its header. With the overhead of an entry, a put takes a little more. */
const VALUE = Buffer.alloc(MiB - 16, 'x')

/** Stores `count` values, and returns the index of a snapshot that covers them all. */
export async function fillWithMebibytes(db: Store, count: number): Promise<number> {
  for (let n = 0; n < count; n++) await db.put(`k/${n}`, VALUE)
  // The first call may join a snapshot that began earlier.
  await db.cluster.snapshot()
  return (await db.cluster.snapshot()).index
}

export async function overwriteMebibytes(db: Store, count: number): Promise<void> {
  for (let n = 0; n < count; n++) await db.put('k/0', VALUE)
}

/** Overwrites a key until the log after the snapshot at `index` has 120 MiB. Returns the distance to the next snapshot. */
export async function mebibytesUntilSnapshot(db: Store, index: number): Promise<number> {
  const { appliedIndex } = await db.status()
  await overwriteMebibytes(db, index + 120 - appliedIndex)
  await until('a snapshot is taken', async () => (await db.status()).snapshotIndex > index)
  return (await db.status()).snapshotIndex - index
}
