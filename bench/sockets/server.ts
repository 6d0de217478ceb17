/** A Socket.IO server that runs its parent's commands. Its argument is the store's directory; without it, the adapter is in memory. */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { Session } from 'node:inspector/promises'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { Server } from 'socket.io'
import { createAdapter } from '../../runtime/adapters/socket.io.ts'
import { connect } from '../../runtime/index.ts'
import { fail, serveCommands } from '../commands.ts'

const [dir] = process.argv.slice(2)
const http = createServer()
const io = new Server(http, {
  connectionStateRecovery: {},
  ...(dir !== undefined && { adapter: createAdapter(await connect(dir), { onError: fail }) }),
})
io.on('connection', (socket) => {
  if (socket.recovered) return
  const { user, room } = socket.handshake.auth as { user: number; room: string }
  socket.data = { user }
  void socket.join(room)
  // A client can recover only after an event, which gives it an offset.
  socket.emit('welcome')
})
const inspector = new Session()

const commands = {
  port: async (): Promise<number> => (http.address() as AddressInfo).port,
  /** The users of all sockets that came with their cookies. */
  async fetchUsers(): Promise<number[]> {
    const sockets = await io.fetchSockets()
    return sockets
      .filter(({ handshake }) => handshake.headers.cookie)
      .map(({ data }) => (data as { user: number }).user)
  },
  async emit(events: readonly { room: string }[]): Promise<void> {
    for (const event of events) io.to(event.room).emit('news', event)
    // The other server answers after it has received the events.
    await io.in('nobody').fetchSockets()
  },
  async untilEmpty(): Promise<void> {
    while (io.sockets.sockets.size > 0) await sleep(20)
  },
  async startProfile(): Promise<void> {
    inspector.connect()
    await inspector.post('Profiler.enable')
    await inspector.post('Profiler.start')
  },
  async saveProfile(path: string): Promise<void> {
    await writeFile(path, JSON.stringify((await inspector.post('Profiler.stop')).profile))
  },
}

export type Commands = typeof commands

await once(http.listen({ port: 0, host: '127.0.0.1', backlog: 4096 }), 'listening')
serveCommands(commands)
