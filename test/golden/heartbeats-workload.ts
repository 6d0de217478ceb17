/** The calls with which `heartbeats/` was written. README.md describes how. */
import { Server } from 'socket.io'
import { createAdapter } from '../../runtime/adapters/socket.io.ts'
import type { Concord, Config } from '../../runtime/index.ts'
import { keysOf } from '../runtime/adapters/support.ts'
import { until } from '../support/until.ts'

export const PLUGINS: Config['plugins'] = { 'event-stream': true, 'audit-log': { deadlineMs: 60_000 } }

/** Starts a server of Socket.IO, and leaves it running. Renews its three keys as its next heartbeat would, ten minutes later. */
export async function writePart(db: Concord): Promise<Server> {
  const keys = (): Promise<string[]> => keysOf(db, 'socket.io/')
  const before = await keys()
  const adapter = createAdapter(db, { heartbeatInterval: 600_000 })
  const io = new Server({ connectionStateRecovery: {}, adapter })
  await until('the server has its keys', async () => (await keys()).length === before.length + 3)
  for (const key of await keys()) if (!before.includes(key)) await db.audit.heartbeat({ key })
  return io
}
