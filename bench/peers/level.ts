/** classic-level (LevelDB) as a peer. */
import { temporaryDirectory } from '../stores.ts'
import { importIfPresent, type Peer } from './peer.ts'

const SYNC = { sync: true }

export async function levelPeer(stack: AsyncDisposableStack): Promise<Peer | undefined> {
  const level = await importIfPresent('classic-level', () => import('classic-level'))
  if (level === undefined) return undefined
  const { dir } = stack.use(await temporaryDirectory())
  const store = new level.ClassicLevel(dir)
  stack.defer(() => store.close())
  await store.open()
  return {
    name: 'classic-level',
    put: (key, value) => store.put(key, value, SYNC),
    putMany(items) {
      // Faster than a batch from an array.
      const batch = store.batch()
      for (const { key, value } of items) batch.put(key, value)
      return batch.write(SYNC)
    },
    // Faster than `get`, which goes through the thread pool.
    get: (key) => store.getSync(key),
  }
}
