/**
 * Reads the messages ("frames") of one client from its socket, as fast as the session has room for them.
 *
 * While there is no room, the input is "blocked": the socket is paused, and the client gets signs of life. A client that
 * falls silent before its hello, or in the middle of a frame, is disconnected.
 */
import type { Socket } from 'node:net'
import type { Timer } from '../../engine/ports.ts'
import { ClientFrameReader, HELLO_BYTES, type Message, readMessage } from '../protocol/frames.ts'
import type { ClientRequests } from './client-requests.ts'
import type { SessionParts } from './session-options.ts'

/** How often a blocked input sends an empty message, so that the client does not take the node for dead. */
const SIGN_OF_LIFE_MS = 1000
/** Timeout for a hello, and for the rest of a frame that has begun. */
const SILENCE_MS = 10_000
/**
 * Timeout for the next part of a frame (protocol/frame-parts.ts). It is longer, because a client cannot send that part
 * while its application blocks the event loop.
 */
const NEXT_PART_MS = 120_000
/** The value with which `Socket.setTimeout` turns the timeout off. */
const NO_TIMEOUT = 0

/** Handles a message. `bytes` is its size on the wire. If it throws, the session ends. */
type MessageHandler = (message: Message, bytes: number) => void

export class ClientInput {
  readonly #socket: Socket
  readonly #session: SessionParts
  readonly #requests: ClientRequests
  readonly #handle: MessageHandler
  readonly #reader = new ClientFrameReader(HELLO_BYTES)
  #hasHello = false
  #socketTimeoutMs = SILENCE_MS
  #signOfLifeTimer: Timer | undefined
  /** `again` means that `pump` was called while it was running. */
  #pumping: 'no' | 'yes' | 'again' = 'no'

  constructor(socket: Socket, session: SessionParts, requests: ClientRequests, handle: MessageHandler) {
    this.#socket = socket
    this.#session = session
    this.#requests = requests
    this.#handle = handle
    socket.setTimeout(SILENCE_MS)
    socket.on('data', (chunk) => {
      if (session.output.hasEnded) return
      this.#reader.push(chunk)
      this.pump()
      session.output.countReceived(chunk.length)
    })
    socket.on('timeout', () => {
      if (!this.#hasHello) session.endWithError('it sent no hello')
      else if (!this.#pollBlocked() && this.#reader.heldBytes > 0)
        session.endWithError('it stopped in the middle of a frame')
    })
  }

  get hasHello(): boolean {
    return this.#hasHello
  }

  /** From now on, the client may be silent between frames, and may send frames of the full size. */
  acceptHello(): void {
    this.#hasHello = true
    this.#reader.maxBytes = this.#session.options.hello.frameBytes
  }

  /**
   * Makes all the progress that the limits allow: starts waiting requests, handles the frames that have arrived, and
   * then pauses or resumes the socket. Called when data arrives, and when there may be new room.
   */
  pump(): void {
    // A cancellation or a receipt can end a request, which calls this method. Thousands of them must not recurse.
    const isNested = this.#pumping !== 'no'
    this.#pumping = 'again'
    if (isNested) return
    while (this.#pumping === 'again') {
      this.#pumping = 'yes'
      this.#handleArrived()
      if (!this.#session.output.hasEnded) this.#adjustSocket()
    }
    this.#pumping = 'no'
  }

  stop(): void {
    this.#session.options.clock.cancel(this.#signOfLifeTimer)
  }

  #handleArrived(): void {
    try {
      this.#requests.startWaiting()
      while (!this.#session.output.hasEnded && !this.#pollBlocked()) {
        const frame = this.#reader.next()
        if (frame === undefined) break
        this.#handle(readMessage(frame), frame.length)
      }
    } catch (error) {
      this.#session.endWithError(error)
    }
  }

  #adjustSocket(): void {
    const { options, output } = this.#session
    const timeoutMs = this.#allowedSilenceMs
    if (timeoutMs !== this.#socketTimeoutMs) this.#socket.setTimeout(timeoutMs)
    this.#socketTimeoutMs = timeoutMs
    if (this.#pollBlocked()) {
      output.suspendPacing()
      this.#socket.pause()
      this.#signOfLifeTimer ??= options.clock.after(SIGN_OF_LIFE_MS, this.#sendSignOfLife)
    } else {
      output.resumePacing()
      if (this.#socket.isPaused()) this.#socket.resume()
    }
  }

  /** Notes whether the client has caught up with its answers, and then returns whether reading must stop. */
  #pollBlocked(): boolean {
    const { output } = this.#session
    output.forgetReadCancellations()
    return output.blocksReading || this.#requests.blocksReading(this.#reader.heldBytes)
  }

  /** A timeout is set only while data is expected, because Node.js resets its timer at every read and write. */
  get #allowedSilenceMs(): number {
    if (!this.#hasHello) return SILENCE_MS
    if (this.#reader.awaitsPart) return NEXT_PART_MS
    return this.#reader.heldBytes > 0 ? SILENCE_MS : NO_TIMEOUT
  }

  readonly #sendSignOfLife = (): void => {
    this.#signOfLifeTimer = undefined
    if (this.#hasHello && this.#pollBlocked()) this.#session.output.sendSignOfLife()
    // Other clients may have made room for requests to wait.
    if (!this.#session.output.hasEnded) this.pump()
  }
}
