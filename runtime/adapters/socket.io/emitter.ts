/**
 * Lets a process that runs no Socket.IO server, such as a background worker, send events to the clients of the servers.
 * For example, `emitter.to('room1').emit('news', 42)` reaches the sockets in `room1` on every server.
 *
 * The servers pass messages to each other through a channel of the store. An emitter builds the same messages, and
 * gives them to an `Outbox`, which publishes them on that channel. An emitter does not subscribe or announce itself as
 * a server, so no server waits for answers from it. It cannot receive acknowledgements either.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import type { Outbox } from './outbox.ts'
import { type Audience, EVENT, type Message, Type } from './protocol.ts'

/** The arguments of an event, from its listener's type. */
type ArgumentsOf<Listener> = Listener extends (...given: infer Given) => unknown ? Given : never

/**
 * The result of `createEmitter`. The methods that select sockets return a new emitter. `Events` maps the names of
 * events to their listeners, as in Socket.IO.
 */
export interface SocketIoEmitter<Events = Record<string, (...given: unknown[]) => void>> {
  /** All sockets of a namespace. The default is `/`. */
  of(namespace: string): SocketIoEmitter<Events>
  /**
   * Selects the sockets in any of these rooms, in addition to the rooms of earlier calls of `to`. An empty list selects none.
   * @throws `INVALID_ARGUMENT` - a room is `undefined` or `null`.
   */
  to(rooms: string | readonly string[]): SocketIoEmitter<Events>
  /** The same as `to`. */
  in(rooms: string | readonly string[]): SocketIoEmitter<Events>
  /** Leaves out the sockets in these rooms. Throws like `to`. */
  except(rooms: string | readonly string[]): SocketIoEmitter<Events>
  /**
   * An emitter whose events are dropped for a client that is not ready. Connection state recovery does not replay them.
   */
  readonly volatile: SocketIoEmitter<Events>
  /** Returns an emitter that tells the servers whether to compress its events when they send them to their clients. */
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

/** The names that Socket.IO reserves among the events that are sent to clients. */
const CLIENT_EVENTS = [
  'connect',
  'connect_error',
  'disconnect',
  'disconnecting',
  'newListener',
  'removeListener',
]
/** The names that Socket.IO reserves among the events that are sent to servers. */
const SERVER_EVENTS = ['connect', 'connection', 'new_namespace']

/**
 * Creates an emitter for the namespace `nsp`. `opts` holds what has been selected so far: the rooms to send to (none
 * means the whole namespace), the rooms to leave out, and flags such as `volatile`.
 */
export function emitterOf<Events>(
  outbox: Outbox,
  nsp = '/',
  opts: Audience = { rooms: [], except: [], flags: {} },
): SocketIoEmitter<Events> {
  const changed = (change: Partial<Audience>): SocketIoEmitter<Events> =>
    emitterOf(outbox, nsp, { ...opts, ...change })
  const to: SocketIoEmitter<Events>['to'] = (rooms) => {
    // No rooms at all would mean every socket. So an empty list becomes a room that nobody is in.
    const selected = opts.rooms.concat(checkRooms(rooms))
    return changed({ rooms: selected.length > 0 ? selected : [outbox.id] })
  }
  const send = (type: Message['type'], data: object): void =>
    void outbox.send({ type, uid: outbox.id, nsp, data } as Message)
  return {
    of(namespace) {
      if (typeof namespace !== 'string') throw invalidArgument('namespace', namespace, 'a string')
      return emitterOf(outbox, namespace.startsWith('/') ? namespace : `/${namespace}`)
    },
    to,
    in: to,
    except: (rooms) => changed({ except: opts.except.concat(checkRooms(rooms)) }),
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

/** Refuses a missing room, with which `except` would leave nobody out. */
function checkRooms(rooms: string | readonly string[]): readonly string[] {
  const list = [rooms].flat()
  if (list.every((room) => room !== undefined && room !== null)) return list
  throw invalidArgument('rooms', rooms, 'the name of a room, or a list of names')
}

/**
 * Checks and returns `event`, which is a name followed by the arguments. The name must be a finite number or an
 * unreserved string, because a client disconnects when it gets any other name. The last argument must not be a
 * callback.
 */
function checkEvent(event: unknown[], reserved: readonly string[]): unknown[] {
  const [name] = event
  if (typeof name === 'string' ? reserved.includes(name) : !Number.isFinite(name))
    throw invalidArgument('event', name, 'a name that Socket.IO does not reserve')
  if (typeof event.at(-1) === 'function')
    throw invalidArgument('the last argument', event.at(-1), 'data: an emitter gets no acknowledgements')
  return event
}
