/**
 * The entries that are in flight to a peer on one connection: sent, and not yet reported as received.
 *
 * A heartbeat that overtakes entries on the other connection makes the leader assume that they are lost, and
 * send them again (core/raft/progress.ts). On a connection that keeps order and loses nothing, entries in
 * flight need not be sent twice: on a slow link that would be several copies of the same megabytes. It is
 * always allowed to omit a message; when the connection breaks, nothing is in flight any more.
 *
 * The same holds for the chunks of a snapshot, which the leader sends again after an election timeout without progress. On a
 * slow link the copies would delay the next new chunk, and so cause further copies without end.
 */
import type { AppendEntries, InstallSnapshot, Message } from '../../core/raft/message.ts'
import type { Index, Term } from '../../core/raft/types.ts'

interface Sent {
  readonly bytes: number
  readonly atMs: number
  /** The last entry that it carries; 0 for none. */
  readonly through: Index
  /** How many times the leader had rewound its next index when this message was sent. */
  readonly era: number
  /** Identifies the chunk of a snapshot that the message carries. */
  readonly chunk: string | undefined
}

export class InFlight {
  readonly #sent: Sent[] = []
  #received = 0
  #term: Term = 0
  /** A contiguous range of entries from this term's leader, all sent since its last rewind. */
  #from: Index = 0
  #through: Index = 0
  #era = 0
  bytes = 0

  /** Whether all entries of the message, or its chunk, are already in flight. */
  covers(message: Message): boolean {
    if (message.type === 'installSnapshot') {
      const chunk = chunkOf(message)
      return this.#sent.some((sent) => sent.chunk === chunk)
    }
    if (message.type !== 'appendEntries' || message.entries.length === 0 || this.#sent.length === 0)
      return false
    return (
      message.term === this.#term && message.prevIndex + 1 >= this.#from && lastOf(message) <= this.#through
    )
  }

  /** When the oldest entries in flight were sent; undefined when there are none. The receipt for other messages may take long. */
  get sinceMs(): number | undefined {
    return this.#sent.find(({ through }) => through > 0)?.atMs
  }

  add(message: Message, bytes: number, atMs: number): void {
    const hasEntries = message.type === 'appendEntries' && message.entries.length > 0
    if (hasEntries) this.#extend(message)
    const chunk = message.type === 'installSnapshot' ? chunkOf(message) : undefined
    this.#sent.push({ bytes, atMs, through: hasEntries ? lastOf(message) : 0, era: this.#era, chunk })
    this.bytes += bytes
  }

  /** A leader rewinds when the follower has rejected an append: all later entries must be sent again. */
  #extend(message: AppendEntries): void {
    if (message.term !== this.#term || message.prevIndex !== this.#through) {
      this.#from = message.prevIndex + 1
      this.#era++
    }
    this.#term = message.term
    this.#through = lastOf(message)
  }

  /**
   * The peer has received `count` messages on this connection in all. Returns false when that is more than
   * were sent.
   */
  received(count: number): boolean {
    if (count - this.#received > this.#sent.length) return false
    for (; this.#received < count; this.#received++) {
      const { bytes, through, era } = this.#sent.shift()!
      this.bytes -= bytes
      if (era === this.#era) this.#from = Math.max(this.#from, through + 1)
    }
    return true
  }
}

const chunkOf = ({ term, meta, offset, data }: InstallSnapshot): string =>
  `${term} ${meta.index} ${offset} ${data.length}`

const lastOf = ({ prevIndex, entries }: AppendEntries): Index => prevIndex + entries.length
