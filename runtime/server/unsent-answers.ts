/**
 * The answers that one client has not read yet, as part of the node's read budget. Large ones wait here until the socket has
 * taken those before them: unlike bytes in the socket, they can still be replaced by an error, and small answers pass them.
 */
import type { Socket } from 'node:net'
import type { ConcordError } from '../../core/errors.ts'
import type { ReadBudget } from '../../core/store/read-budget.ts'
import { ReadMemory } from '../../core/store/read-memory.ts'

/** No large answer is added to a socket that has this much to send. */
const SOCKET_BYTES = 1024 * 1024

export interface LargeAnswer {
  /** Closed when the answer has been sent or refused. */
  readonly memory: ReadMemory
  /** Writes it to the socket; returns a promise if that takes several steps. Never throws. */
  readonly send: () => Promise<void> | undefined
  /** Sends the error instead. Undefined for the answer of a write, whose caller has to learn the outcome. */
  readonly refuse: ((error: ConcordError) => void) | undefined
}

export class UnsentAnswers {
  readonly #socket: Socket
  readonly #budget: ReadBudget
  readonly #disconnect: (error: ConcordError) => void
  /** The bytes in the socket. */
  readonly #written: ReadMemory
  readonly #waiting = new Set<LargeAnswer>()
  #isSending = false
  /** The client was evicted, and has not emptied its socket since. */
  #isStuck = false
  #isFlushed = false

  /**
   * @param client see `Holder`.
   * @param disconnect called when only that can release the memory.
   */
  constructor(socket: Socket, budget: ReadBudget, client: object, disconnect: (error: ConcordError) => void) {
    this.#socket = socket
    this.#budget = budget
    this.#disconnect = disconnect
    this.#written = new ReadMemory(budget, client, true)
    this.#written.blocksClient = true
    // A socket that was ended keeps its bytes until they are read.
    socket.once('close', () => this.#written.close())
  }

  /** Whether the client has to read before further requests are started. */
  get blocksRequests(): boolean {
    return this.#isStuck || (this.#written.bytes > 0 && this.#budget.isFull)
  }

  add(answer: LargeAnswer): void {
    this.#waiting.add(answer)
    answer.memory.blocksClient = true
    answer.memory.park(this.#evict)
    this.#send()
  }

  /** Called after something was written to the socket. Only a socket that will emit `drain` is counted. */
  count(): void {
    const written = this.#written
    const bytes = this.#socket.writableNeedDrain ? this.#socket.writableLength : 0
    if (bytes === written.bytes) return
    if (written.bytes === 0) written.park(this.#evict)
    written.hold(bytes - written.bytes)
  }

  /** The socket is empty. */
  drained(): void {
    this.#isStuck = false
    this.count()
    for (const { memory } of this.#waiting) memory.park(this.#evict)
    this.#send()
  }

  /** The connection is about to close: from now on, no answer waits. */
  flush(): void {
    this.#isFlushed = true
    this.#send()
  }

  #send(): void {
    for (const answer of this.#waiting) {
      if (this.#isSending || (this.#written.bytes >= SOCKET_BYTES && !this.#isFlushed)) return
      this.#waiting.delete(answer)
      answer.memory.resume()
      this.#isSending = true
      const sending = answer.send()
      if (sending === undefined) this.#sent(answer)
      else void sending.then(() => this.#sent(answer)).then(() => this.#send())
    }
  }

  #sent({ memory }: LargeAnswer): void {
    this.#isSending = false
    memory.close()
  }

  /** First refuses all reads of the client. If that was not enough, it is called again. */
  readonly #evict = (error: ConcordError): void => {
    const reads = [...this.#waiting].filter(({ refuse }) => refuse !== undefined)
    this.#isStuck = this.#written.bytes > 0
    this.#budget.refuse(this.#written.client, error)
    if (reads.length === 0) return this.#disconnect(error)
    for (const answer of reads) {
      this.#waiting.delete(answer)
      answer.memory.close()
      answer.refuse?.(error)
    }
    this.#written.park(this.#evict)
  }
}
