/**
 * The conditions for the examples: a node that restarts while its clients run, and whose history may be gone
 * afterwards.
 */
import { cp, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { type Concord, type Remote, connect, open } from '../../../../runtime/index.ts'
import { atEnd, temporary } from '../../../support/node.ts'

export interface Restarting {
  /** The current node. */
  readonly db: Concord
  /** A client that stays in use. */
  readonly client: Remote
  /**
   * @param meanwhile writes that are in the history after the restart.
   * @param forgets they are in no history: a watch from before them is `COMPACTED`.
   */
  restart(meanwhile?: (db: Concord) => Promise<unknown>, forgets?: boolean): Promise<void>
}

const config = (dir: string, keepsHistory = true) =>
  ({
    storage: { dir },
    plugins: { 'event-stream': keepsHistory },
    log: { level: 'silent' },
  }) as const

export async function restarting(t: TestContext): Promise<Restarting> {
  const home = await temporary(t)
  const dir = join(home, 'data')
  let db = await open(config(dir))
  atEnd(t, () => db.close())
  const client = await connect(dir)
  atEnd(t, () => client.close())
  return {
    get db() {
      return db
    },
    client,
    restart: async (meanwhile = async () => undefined, forgets = false) => {
      await db.close()
      // The client does not find it here, so the node is only back when everything is written.
      const away = join(home, 'away')
      await cp(dir, away, { recursive: true })
      const there = await open(config(away, !forgets))
      await meanwhile(there)
      // Otherwise the changes would be restored from the log.
      if (forgets) await there.cluster.snapshot()
      await there.close()
      await rm(dir, { recursive: true })
      await rename(away, dir)
      db = await open(config(dir))
    },
  }
}
