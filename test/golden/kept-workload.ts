/** The calls with which `kept/` was written. README.md describes how. */
import type { Concord, Config } from '../../runtime/index.ts'
import { displace, keeping, untilKept } from '../plugins/event-stream/keeping.ts'
import { until } from '../support/until.ts'

export const PLUGINS: Config['plugins'] = keeping({ versions: 5 })
export const FIRST = new Map([[1n, new Date(0)]])
/** The history of `flags/PART`, newest first. */
export const VERSIONS = ['last', 'delete', 'x'.repeat(5000), 'expire', 'brief']

/** Afterwards the change log has none of these changes. The key `revision/PART` has the revision of `FIRST`. */
export async function writePart(db: Concord, part: string): Promise<void> {
  if (part === 'snapshot') {
    for (const value of ['erased', 'current']) await db.put('flags/compacted', value)
    await db.compactHistory()
  }
  const { revision } = await db.put(`flags/${part}/revertible`, FIRST, { ttl: 3600, requestId: part })
  await db.put(`flags/${part}/revertible`, 'bad')
  await db.put(`revision/${part}`, revision)

  const key = `flags/${part}`
  await db.put(key, 'brief', { ttl: 0.1 })
  await until('the key has expired', async () => (await db.get(key)) === undefined)
  await db.put(key, 'x'.repeat(5000))
  await db.delete(key)
  await db.put(key, 'last')
  await displace(db)
  await untilKept(db, key, VERSIONS)
}
