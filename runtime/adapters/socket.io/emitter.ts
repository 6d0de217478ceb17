/** Sends to Socket.IO servers from a process that has none. It only publishes, so no server waits for its answers. */
import { invalidArgument } from '../../../core/base/arguments.ts'
import type { Outbox } from './outbox.ts'
import { type Audience, EVENT, type Message, Type } from './protocol.ts'

/** The arguments of an event, from its listener's type. */
type ArgumentsOf<Listener> = Listener extends (...given: infer Given) => unknown ? Given : never

/**
 * The result of `createEmitter`. The methods that select sockets return a new emitter. `Events` maps the names of events to their
 * listeners, as in Socket.IO.
 */
export interface SocketIoEmitter<Events = Record<string, (...given: unknown[]) => void>> {
  /** All sockets of a namespace. The default is `/`. */
  of(namespace: string): SocketIoEmitter<Events>
  /** The sockets in one of these rooms, or in a room of an earlier call. */
  to(rooms: string | readonly string[]): SocketIoEmitter<Events>
  /** The same as `to`. */
  in(rooms: string | readonly string[]): SocketIoEmitter<Events>
  /** Leaves out the sockets in these rooms. */
  except(rooms: string | readonly string[]): SocketIoEmitter<Events>
  /** Its events are dropped for a client that is not ready, and are not recovered. */
  readonly volatile: SocketIoEmitter<Events>
  /** Whether the servers compress its events for their clients. */
  compress(compress: boolean): SocketIoEmitter<Events>
  /**
   * Sends an event of at most 32 MiB to the selected sockets.
   * @throws `INVALID_ARGUMENT` - Socket.IO reserves the name, or the last argument is a callback.
   */
  emit<Name extends keyof Events>(event: Name, ...given: ArgumentsOf<Events[Name]>): true
  /** Makes the selected sockets join these rooms. */
  socketsJoin(rooms: string | readonly string[]): void
  /** Makes the selected sockets leave these rooms. */
  socketsLeave(rooms: string | readonly string[]): void
  /** Disconnects the selected sockets. With `close`, default false, their whole connections are closed. */
  disconnectSockets(close?: boolean): void
  /** Sends an event to the namespace on every server. Throws like `emit`. */
  serverSideEmit(event: string, ...given: unknown[]): void
}

const CLIENT_EVENTS = [
  'connect',
  'connect_error',
  'disconnect',
  'disconnecting',
  'newListener',
  'removeListener',
]
const SERVER_EVENTS = ['connect', 'connection', 'new_namespace']

export function emitterOf<Events>(
  outbox: Outbox,
  nsp = '/',
  opts: Audience = { rooms: [], except: [], flags: {} },
): SocketIoEmitter<Events> {
  const changed = (change: Partial<Audience>): SocketIoEmitter<Events> =>
    emitterOf(outbox, nsp, { ...opts, ...change })
  const to: SocketIoEmitter<Events>['to'] = (rooms) => changed({ rooms: opts.rooms.concat(rooms) })
  const send = (type: Message['type'], data: object): void =>
    void outbox.send({ type, uid: outbox.id, nsp, data } as Message)
  return {
    of(namespace) {
      if (typeof namespace !== 'string') throw invalidArgument('namespace', namespace, 'a string')
      return emitterOf(outbox, namespace.startsWith('/') ? namespace : `/${namespace}`)
    },
    to,
    in: to,
    except: (rooms) => changed({ except: opts.except.concat(rooms) }),
    get volatile() {
      return changed({ flags: { ...opts.flags, volatile: true } })
    },
    compress: (compress) => changed({ flags: { ...opts.flags, compress } }),
    emit(...event) {
      send(Type.BROADCAST, { packet: { type: EVENT, data: checkEvent(event, CLIENT_EVENTS) }, opts })
      return true
    },
    socketsJoin: (rooms) => send(Type.JOIN, { rooms: [rooms].flat(), opts }),
    socketsLeave: (rooms) => send(Type.LEAVE, { rooms: [rooms].flat(), opts }),
    disconnectSockets: (close = false) => send(Type.DISCONNECT, { close, opts }),
    serverSideEmit: (...event) => send(Type.SERVER_SIDE_EMIT, { packet: checkEvent(event, SERVER_EVENTS) }),
  }
}

/** Refuses reserved names, and names that are neither strings nor numbers: a client would disconnect. */
function checkEvent(event: unknown[], reserved: readonly string[]): unknown[] {
  const [name] = event
  if (typeof name === 'string' ? reserved.includes(name) : !Number.isFinite(name))
    throw invalidArgument('event', name, 'a name that Socket.IO does not reserve')
  if (typeof event.at(-1) === 'function')
    throw invalidArgument('the last argument', event.at(-1), 'data: an emitter gets no acknowledgements')
  return event
}
