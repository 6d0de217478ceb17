/**
 * Keeps the writes of one client in the order of their calls. A node applies the writes of a connection in their order, so
 * they are held back only around a failure: behind an earlier write that is to be repeated, and while writes are in flight on
 * another connection. No sockets here.
 */
import { assert } from '../../core/base/assert.ts'
import { within } from '../../core/base/deadline.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock, Timer } from '../../core/ports.ts'
import { type ClientRequest, type Link, late } from './request.ts'

/** How long writes in flight may hold back others, before their node is asked to give them up. A closing node needs less. */
const PATIENCE_MS = 1500
const MAX_HELD = 262_144

/** The place of a write in the list of those that have not ended. */
export interface Turn {
  readonly number: number
  earlier: Turn | undefined
  later: Turn | undefined
  isInFlight: boolean
  /** Defined while it is held back. */
  wake: (() => void) | undefined
}

export class SendOrder {
  readonly #clock: Clock
  #count = 0
  #last: Turn | undefined
  /** The earliest write that is not in flight. No other may be sent. */
  #next: Turn | undefined
  /**
   * A failed write that has just become `#next`, and the previous one. If it ends at once, as the surplus of a burst does,
   * `#next` returns there without passing all writes in flight. Any other change of the list clears this.
   */
  #displaced: { readonly by: Turn; readonly next: Turn | undefined } | undefined
  #held = 0
  #inFlight = 0
  /** The connection of all writes in flight, and the number of the latest. */
  #link: Link | undefined
  #sent = 0
  /** The number of the latest write that has succeeded, and of the latest that may have. */
  #applied = 0
  #perhapsApplied = 0
  #recallTimer: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Gives a new write its place. `end` must follow. */
  begin(): Turn {
    this.#displaced = undefined
    const earlier = this.#last
    const turn: Turn = {
      number: ++this.#count,
      earlier,
      later: undefined,
      isInFlight: false,
      wake: undefined,
    }
    if (earlier !== undefined) earlier.later = turn
    this.#next ??= turn
    return (this.#last = turn)
  }

  /** Whether the write may be sent over this connection now. */
  isDue(turn: Turn, link: Link): boolean {
    return turn === this.#next && (this.#inFlight === 0 || (link === this.#link && turn.number > this.#sent))
  }

  /**
   * Whether a repetition could take effect after a later write. Writes that were lost together are all repeated: their node
   * had them in their order, and their request ids keep it.
   */
  isOvertaken({ number }: Turn, isUnknown: boolean): boolean {
    return number < (isUnknown ? this.#applied : this.#perhapsApplied)
  }

  /** Resolves when the write may have become due. @throws `TIMEOUT`, `OVERLOADED`, `AbortError` */
  async wait(turn: Turn, request: ClientRequest): Promise<void> {
    if (this.#held >= MAX_HELD)
      throw new ConcordError('OVERLOADED', `${MAX_HELD} writes wait for earlier ones already; slow down`)
    if (turn === this.#next)
      this.#recallTimer ??= this.#clock.after(PATIENCE_MS, () => this.#recallWrites(), { keepAlive: false })
    this.#held++
    try {
      const woken = new Promise<void>((resolve) => (turn.wake = resolve))
      await within(this.#clock, request, woken, () => late(request, 'not-applied'))
    } finally {
      this.#held--
      turn.wake = undefined
    }
  }

  #recallWrites(): void {
    this.#recallTimer = undefined
    if (this.#held > 0) this.#link?.recallWrites?.()
  }

  /** The write is due, and is sent now. `answered` must follow. */
  sent(turn: Turn, link: Link): void {
    assert(!turn.isInFlight, 'a write has one attempt in flight at a time')
    turn.isInFlight = true
    this.#inFlight++
    this.#link = link
    this.#sent = turn.number
    this.#advance(turn)
  }

  answered(turn: Turn, outcome: 'applied' | 'not-applied' | 'unknown'): void {
    assert(turn.isInFlight, 'only a write in flight is answered')
    const { number } = turn
    turn.isInFlight = false
    if (outcome === 'applied' && number > this.#applied) this.#applied = number
    if (outcome !== 'not-applied' && number > this.#perhapsApplied) this.#perhapsApplied = number
    const isNext = outcome !== 'applied' && number < (this.#next?.number ?? Infinity)
    this.#displaced = isNext ? { by: turn, next: this.#next } : undefined
    if (isNext) this.#next = turn
    if (--this.#inFlight > 0) return
    this.#link = undefined
    if (this.#recallTimer !== undefined) this.#clock.cancel(this.#recallTimer)
    this.#recallTimer = undefined
    this.#next?.wake?.()
  }

  end(turn: Turn): void {
    const { earlier, later } = turn
    assert(later !== undefined || turn === this.#last, 'a write leaves the list once')
    if (turn === this.#next) this.#advance(turn)
    if (earlier !== undefined) earlier.later = later
    if (later === undefined) this.#last = earlier
    else later.earlier = earlier
    turn.earlier = turn.later = this.#displaced = undefined
  }

  #advance(turn: Turn): void {
    let later = this.#displaced?.by === turn ? this.#displaced.next : turn.later
    this.#displaced = undefined
    while (later?.isInFlight === true) later = later.later
    this.#next = later
    later?.wake?.()
  }
}
