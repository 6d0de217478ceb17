/**
 * What Socket.IO servers tell each other. A server ignores a message whose type it does not know. Below the prefix:
 *
 *   channel `all`        events, requests and heartbeats, for every server
 *   channel `to/ID`      the answers for one server
 *   key `servers/ID`     exists while the server is expected to answer (roster.ts)
 *   key `started/ID`     exists until the server closes, so it outlasts an outage
 *   key `recent/ID`      with recovery: exists while the server's sessions can be recovered
 *   key `sessions/HASH`  with recovery: the rooms and data of a socket (sessions.ts)
 */
import type { Encoded } from './encoding.ts'

/** The numbers of Socket.IO's `MessageType`, repeated because an emitter runs without that package. */
export const Type = {
  BROADCAST: 3,
  JOIN: 4,
  LEAVE: 5,
  DISCONNECT: 6,
  FETCH_SOCKETS: 7,
  SOCKETS: 8,
  SERVER_SIDE_EMIT: 9,
  SERVER_SIDE_ANSWER: 10,
  CLIENT_COUNT: 11,
  CLIENT_ANSWER: 12,
} as const

type TypeNumber<Name extends keyof typeof Type> = (typeof Type)[Name]

/** The `type` of a packet that carries an event. */
export const EVENT = 2

export interface Packet {
  readonly type: number
  /** Set if the client is to acknowledge it. */
  readonly id?: number
  readonly data: unknown[]
}

/** The sockets that are in one of `rooms`, or all if that is empty, and in none of `except`. */
export interface Audience {
  readonly rooms: readonly string[]
  readonly except: readonly string[]
  readonly flags?:
    | { readonly volatile?: boolean; readonly compress?: boolean; readonly local?: boolean }
    | undefined
}

/** `uid` is the sender, and `nsp` the namespace. With a `requestId`, every server answers. */
interface MessageOf<T, Data> {
  readonly type: T
  readonly uid: string
  readonly nsp: string
  readonly data: Data & { readonly requestId?: string }
}

export type Broadcast = MessageOf<
  TypeNumber<'BROADCAST'>,
  { readonly packet: Packet; readonly opts: Audience }
>

/** Makes sockets join or leave rooms, or disconnects them. */
export type Command = MessageOf<
  TypeNumber<'JOIN' | 'LEAVE' | 'DISCONNECT'>,
  { readonly opts: Audience; readonly rooms?: readonly string[]; readonly close?: boolean }
>

/**
 * Says that the sender has given up an event or command for this audience (losses.ts).
 * COMPAT(wire, 610fec7c): it is a command to leave no rooms, so such a server does not recover the sessions that have missed it.
 */
export type LossNotice = Command & { readonly isLoss: true; readonly ends: LossEffect }

/** What a loss ends for the sockets that lack the message: only their sessions, or their connections too. */
export type LossEffect = 'sessions' | 'connections'

/** The `nsp` of a `LossNotice` for every namespace. */
export const ALL_NAMESPACES = ''

export type Request =
  | Broadcast
  | MessageOf<TypeNumber<'FETCH_SOCKETS'>, { readonly opts: Audience }>
  | MessageOf<TypeNumber<'SERVER_SIDE_EMIT'>, { readonly packet: readonly unknown[] }>

/** `absent` is set by a server that does not have the namespace. `failure` replaces an answer that could not be sent. */
export type Answer = { readonly absent?: true } & (
  | MessageOf<TypeNumber<'SOCKETS'>, { readonly sockets: readonly unknown[] }>
  | MessageOf<TypeNumber<'CLIENT_COUNT'>, { readonly clientCount: number }>
  | MessageOf<TypeNumber<'SERVER_SIDE_ANSWER' | 'CLIENT_ANSWER'>, { readonly packet?: unknown }>
  | MessageOf<'failure', { readonly reason: string }>
)

/** Says that a client is recovering its session on the sender. */
export interface Takeover {
  readonly type: 'takeover'
  readonly nsp: string
  readonly sid: string
}

export interface Heartbeat {
  readonly type: 'heartbeat'
  readonly nsp: ''
  /** The sender answers the requests after this revision. */
  readonly since: number
  /** After so long without a heartbeat, it counts as dead. */
  readonly ttlMs: number
  /** It asks all others for a heartbeat now. */
  readonly isRollCall: boolean
}

/** Says that the sender has closed, and answers no more requests. */
interface Farewell {
  readonly type: 'farewell'
  readonly nsp: ''
}

/** What the channel `all` carries. */
export type Message = Request | Command | Takeover | Heartbeat | Farewell

/** What is published. `number` rises with each message of the server or emitter `from`. */
export type Envelope = Encoded & { readonly from: string; readonly number: number }

export const isCommand = (message: Message | Answer): message is Command =>
  message.type === Type.JOIN || message.type === Type.LEAVE || message.type === Type.DISCONNECT

/** Whether a client that has missed this event gets it when it recovers. */
export const isRecoverable = ({ data: { packet, opts, requestId } }: Broadcast): boolean =>
  packet.type === EVENT &&
  packet.id === undefined &&
  requestId === undefined &&
  opts.flags?.volatile === undefined

/** Whether a session is incomplete without this message. */
export const affectsSessions = (message: Message | Answer): message is Broadcast | Command =>
  isCommand(message) || (message.type === Type.BROADCAST && isRecoverable(message))

export const isLossNotice = (message: Message): message is LossNotice => 'isLoss' in message

export const lossNotice = (
  uid: string,
  nsp: string,
  rooms: readonly string[],
  ends: LossEffect,
): LossNotice => ({
  type: Type.LEAVE,
  uid,
  nsp,
  data: { opts: { rooms, except: [] }, rooms: [] },
  isLoss: true,
  ends,
})
