/** Real clients for the tests of the adapter for Socket.IO. */
import type { TestContext } from 'node:test'
import { type Socket, io } from 'socket.io-client'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import type { Instance } from './socket.io-servers.ts'

export interface Client {
  readonly socket: Socket
  /** The name and arguments of each event so far. */
  readonly events: unknown[][]
  /** Resolves with all events, once the last is `name`. */
  upTo(name: string): Promise<unknown[][]>
  /** Loses its connection, as if the network had failed. */
  drop(): Promise<void>
  /** Connects to the server on `port`, with its session and offset. */
  moveTo(port: number): Promise<void>
}

export async function client(t: TestContext, firstPort: number, namespace = '/'): Promise<Client> {
  const options = { forceNew: true, reconnection: false, autoConnect: false, transports: ['websocket'] }
  const socket = io(`http://127.0.0.1${namespace}`, options)
  atEnd(t, async () => socket.disconnect())
  const events: unknown[][] = []
  socket.onAny((...event: unknown[]) => events.push(event))
  const moveTo = async (port: number): Promise<void> => {
    Object.assign(socket.io, { uri: `http://127.0.0.1:${port}` })
    await new Promise<void>((resolve, reject) =>
      socket.once('connect', resolve).once('connect_error', reject).connect(),
    )
  }
  await moveTo(firstPort)
  return {
    socket,
    events,
    moveTo,
    upTo: (name) => until(`the event ${name}`, () => events.at(-1)?.[0] === name).then(() => events),
    drop: async () => {
      socket.io.engine.close()
      await until('the client is disconnected', () => socket.disconnected)
    },
  }
}

/** A client in a room, with the offset that it needs to recover. */
export async function member(t: TestContext, server: Instance, room: string): Promise<Client> {
  const user = await client(t, server.port)
  await server.io.sockets.sockets.get(user.socket.id!)!.join(room)
  server.io.to(user.socket.id!).emit('seen')
  await user.upTo('seen')
  return user
}
