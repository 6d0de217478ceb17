/**
 * One socket, on which frames are sent and received. Frames that are sent within one tick of the event loop
 * go out in one write, and while a write is in progress the next one accumulates. Large data is sent in
 * slices, so that progress can be seen.
 *
 * This file does not know what the frames mean. Their owner sets their largest size, and reads them; any
 * failure ends in `closed`, exactly once.
 */
import type { Socket } from 'node:net'

import { atEndOfTick } from '../../engine/helpers/deferred.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import { holdSlab, type Release } from '../../core/codec/slabs.ts'
import type { Clock } from '../../engine/ports.ts'
import { type Frame, PeerFrameReader, MAGIC } from './frames.ts'

/** Most bytes in one write: its callback shows that so much has been sent. */
const WRITE_BYTES = 256 * 1024

/** Why a socket was closed. `reset`: the other side, or its kernel, has closed it. */
export interface Closing {
  readonly cause: 'reset' | 'malformed' | 'timeout' | 'local'
  readonly error?: Error | undefined
}

export interface FramedSocketOwner {
  /** May throw `MalformedError`: then the connection is closed. */
  frame(kind: number, payload: Buffer): void
  closed(closing: Closing): void
}

/** A frame that waits to be sent. It can be withdrawn until some of it has been sent. */
export interface Ticket {
  readonly bytes: number
  begun: boolean
  rest: readonly Uint8Array[]
  /** The holds on its pieces, which may be views of entries. */
  readonly releases: readonly Release[]
}

export class FramedSocket {
  readonly #socket: Socket
  readonly #clock: Clock
  readonly #reader: PeerFrameReader
  #owner: FramedSocketOwner | undefined
  /** The frame that is being sent, the urgent ones, and the others. */
  #current: Ticket | undefined
  #urgent: Ticket[] = []
  #queue: Ticket[] = []
  #planned = false
  #writing = false
  #progressAtMs = 0
  #closing: Closing | undefined
  #closed = false
  queuedBytes = 0
  sentBytes = 0
  receivedBytes = 0
  /** When the last byte arrived, by the monotonic clock. */
  heardAtMs: number

  constructor(socket: Socket, clock: Clock, checksums: boolean) {
    this.#socket = socket
    this.#clock = clock
    this.#reader = new PeerFrameReader(checksums)
    this.heardAtMs = clock.monotonicMs()
    socket.unref()
    socket.setNoDelay(true)
    socket.on('data', (chunk: Buffer) => this.#take(chunk))
    socket.on('error', (error) => (this.#closing ??= { cause: causeOf(error), error }))
    socket.on('end', () => (this.#closing ??= { cause: 'reset' }))
    socket.on('close', () => this.#end())
    this.#enqueue([MAGIC], MAGIC.length, this.#urgent)
  }

  /** Receives the frames from now on. */
  set owner(owner: FramedSocketOwner) {
    this.#owner = owner
  }

  set maxPayloadBytes(bytes: number) {
    this.#reader.maxPayloadBytes = bytes
  }

  get isOpen(): boolean {
    return this.#closing === undefined && !this.#closed
  }

  /** When the last write began, by the monotonic clock. */
  get wroteAtMs(): number {
    return this.#progressAtMs
  }

  /** How long the write in progress has sent nothing; 0 when there is none. */
  stalledForMs(nowMs: number): number {
    return this.#writing ? nowMs - this.#progressAtMs : 0
  }

  // ------------------------------------------------------------------------------------------ out

  /** Sends a frame after all others that wait. */
  send(frame: Frame): Ticket {
    return this.#enqueue(frame.pieces, frame.bytes, this.#queue)
  }

  /** Sends a frame before all that wait, except for earlier urgent ones. */
  sendSoon(frame: Frame): void {
    this.#enqueue(frame.pieces, frame.bytes, this.#urgent)
  }

  #enqueue(pieces: readonly Uint8Array[], bytes: number, queue: Ticket[]): Ticket {
    const ticket = { bytes, begun: false, rest: pieces, releases: pieces.map(holdSlab) }
    if (!this.isOpen) return ticket
    queue.push(ticket)
    this.queuedBytes += bytes
    if (!this.#planned && !this.#writing) {
      this.#planned = true
      atEndOfTick(() => this.#write())
    }
    return ticket
  }

  /** Returns true when none of the frame has been sent, and now none will be. */
  withdraw(ticket: Ticket): boolean {
    if (ticket.begun) return false
    const at = this.#queue.indexOf(ticket)
    if (at >= 0) {
      this.#queue.splice(at, 1)
      this.queuedBytes -= ticket.bytes
    }
    return true
  }

  get #isEmpty(): boolean {
    return this.#current === undefined && this.#urgent.length === 0 && this.#queue.length === 0
  }

  #write(): void {
    this.#planned = false
    if (this.#isEmpty || !this.isOpen) return
    const { pieces, completed } = this.#gather()
    const bytes = pieces.reduce((sum, piece) => sum + piece.length, 0)
    this.#writing = true
    this.#progressAtMs = this.#clock.monotonicMs()
    this.#socket.cork()
    const last = pieces.pop() as Uint8Array
    for (const piece of pieces) this.#socket.write(piece)
    this.#socket.write(last, (error) => {
      if (!error) for (const { releases } of completed) for (const release of releases) release()
      this.#writing = false
      this.queuedBytes -= bytes
      this.sentBytes += bytes
      this.#write()
    })
    this.#socket.uncork()
  }

  /** At least one piece, and no more than one write takes; and the frames that end in these pieces. */
  #gather(): { readonly pieces: Uint8Array[]; readonly completed: readonly Ticket[] } {
    const pieces: Uint8Array[] = []
    const completed: Ticket[] = []
    let room = WRITE_BYTES
    while (room > 0) {
      const ticket = this.#current ?? this.#urgent.shift() ?? this.#queue.shift()
      if (ticket === undefined) break
      ticket.begun = true
      const [piece, ...rest] = ticket.rest as [Uint8Array, ...Uint8Array[]]
      const cut = piece.length > room ? room : piece.length
      pieces.push(cut < piece.length ? piece.subarray(0, cut) : piece)
      ticket.rest = cut < piece.length ? [piece.subarray(cut), ...rest] : rest
      this.#current = ticket.rest.length > 0 ? ticket : undefined
      if (this.#current === undefined) completed.push(ticket)
      room -= cut
    }
    return { pieces, completed }
  }

  // ------------------------------------------------------------------------------------------- in

  #take(chunk: Buffer): void {
    if (!this.isOpen) return
    this.heardAtMs = this.#clock.monotonicMs()
    this.receivedBytes += chunk.length
    this.#reader.push(chunk)
    try {
      while (this.isOpen) {
        const frame = this.#reader.next()
        if (frame === undefined) return
        this.#owner?.frame(frame.kind, frame.payload)
      }
    } catch (error) {
      if (!(error instanceof MalformedError)) throw error
      this.close('malformed', error)
    }
  }

  // ---------------------------------------------------------------------------------------- the end

  /** Closes the socket at once: what was not sent is lost. */
  close(cause: Closing['cause'], error?: Error): void {
    this.#closing ??= { cause, error }
    this.#socket.destroy()
  }

  /** Closes the socket when all waiting frames have been sent, or after `timeoutMs`: for a last message. */
  finish(cause: Closing['cause'], timeoutMs: number): void {
    if (!this.isOpen) return
    while (!this.#isEmpty) for (const piece of this.#gather().pieces) this.#socket.write(piece)
    this.#closing = { cause }
    this.#socket.end()
    const timer = this.#clock.after(timeoutMs, () => this.#socket.destroy())
    this.#socket.once('close', () => this.#clock.cancel(timer))
  }

  #end(): void {
    if (this.#closed) return
    this.#closed = true
    this.#current = undefined
    this.#urgent = []
    this.#queue = []
    this.queuedBytes = 0
    this.#owner?.closed(this.#closing ?? { cause: 'reset' })
  }
}

/**
 * A host that does not respond counts as silent; only one that does can report that a connection has ended.
 */
function causeOf(error: NodeJS.ErrnoException): Closing['cause'] {
  const isSilence = ['ETIMEDOUT', 'EHOSTUNREACH', 'ENETUNREACH', 'ENETDOWN', 'EHOSTDOWN'].includes(
    error.code ?? '',
  )
  return isSilence ? 'timeout' : 'reset'
}
