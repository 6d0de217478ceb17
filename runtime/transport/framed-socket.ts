/**
 * Sends and receives frames on one socket between two nodes. A frame is a unit of data with a length, a byte that says
 * its kind, and a payload (frames.ts). This file does not know what the frames mean. It hands them to its owner, which
 * is first the handshake and then the session. However the socket ends, the owner's `closed` is called exactly once.
 *
 * Outgoing frames wait in queues here instead of in the socket's buffer. That lets an urgent frame overtake others, and
 * lets a frame be withdrawn as long as none of it has been sent.
 *
 * One write is in progress at a time. Frames that are queued in the same tick of the event loop, or during a write, go
 * out together. A write has at most 256 KiB, so a frame of 1 MiB takes several. Each finished write shows progress,
 * which lets the owner tell a slow connection from a stalled one.
 */
import type { Socket } from 'node:net'

import { atEndOfTick } from '../../engine/helpers/deferred.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import { holdSlab, type Release } from '../../core/codec/slabs.ts'
import type { Clock } from '../../engine/ports.ts'
import { type Frame, PeerFrameReader, MAGIC } from './frames.ts'

/** The most bytes in one write. */
const WRITE_BYTES = 256 * 1024

/**
 * Why a socket was closed:
 * - `reset`: the other side or its kernel has closed it.
 * - `malformed`: invalid data has arrived.
 * - `timeout`: the other side is silent or unreachable.
 * - `local`: this node has chosen to close it.
 */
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
  /**
   * The bytes that have not been written yet. A frame is a list of buffers, its pieces, so that large data is not
   * copied.
   */
  rest: readonly Uint8Array[]
  /**
   * A piece may be a view of pooled memory, such as the data of a log entry. `holdSlab` keeps the pool from reusing
   * that memory. These functions give it back once the frame has been written.
   */
  readonly releases: readonly Release[]
}

export class FramedSocket {
  readonly #socket: Socket
  readonly #clock: Clock
  readonly #reader: PeerFrameReader
  #owner: FramedSocketOwner | undefined
  /** The frame that is partly written. It must be finished before any other, even an urgent one. */
  #current: Ticket | undefined
  #urgent: Ticket[] = []
  #queue: Ticket[] = []
  /** Whether a write is scheduled for the end of this tick. */
  #planned = false
  #writing = false
  #progressAtMs = 0
  /** Why the socket is closing. The first reason wins. `#closed` becomes true only later, at the `close` event. */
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
    // Each side begins its stream with fixed bytes that identify the protocol.
    this.#enqueue([MAGIC], MAGIC.length, this.#urgent)
  }

  /** Receives the frames from now on. */
  set owner(owner: FramedSocketOwner) {
    this.#owner = owner
  }

  /** Limits the payload of incoming frames. A larger frame closes the connection as malformed. */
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

  /** How long ago the write in progress began. Returns 0 if there is none. */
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

  /** Takes a frame that was given to `send` out of the queue. Returns false if some of it has already been sent. */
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

  /**
   * Writes the next batch of pieces. When the socket has taken it, continues with whatever has been queued meanwhile.
   */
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

  /**
   * Takes the pieces for one write from the queues, up to `WRITE_BYTES`. A piece that does not fit is cut, and its
   * remainder stays in `#current`. `completed` lists the frames whose last byte is in this write.
   */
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

  /** Handles bytes that have arrived, and passes each complete frame to the owner. */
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

  /**
   * Sends all waiting frames, such as a last message, and then ends the socket. Destroys it if it is still open after
   * `timeoutMs`. Frames that arrive from now on are ignored.
   */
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
 * Classifies an error of the socket. The errors of an unreachable host count as `timeout`, because the other process
 * may still be running. They must not count as `reset`, which is taken as a sign that the process may have died.
 */
function causeOf(error: NodeJS.ErrnoException): Closing['cause'] {
  const isSilence = ['ETIMEDOUT', 'EHOSTUNREACH', 'ENETUNREACH', 'ENETDOWN', 'EHOSTDOWN'].includes(
    error.code ?? '',
  )
  return isSilence ? 'timeout' : 'reset'
}
