/**
 * The list of queued turns. It marks the first `READ_AHEAD` of them as near the front, where a call that reads first
 * may already start. Without this bound, all calls of a burst would read at once, and the first call would end no
 * sooner than the last.
 */
import { assert } from '../../../core/base/assert.ts'
import { LinkedList } from '../../helpers/linked-list.ts'
import type { Turn } from './turn.ts'

const READ_AHEAD = 1024

export class ReadAheadList extends LinkedList<Turn> {
  /** The smaller of `READ_AHEAD` and the length of the list. */
  #nearFrontCount = 0
  /** The first turn that is not near the front. Defined if and only if the list is longer than `READ_AHEAD`. */
  #firstFarBack: Turn | undefined

  override push(turn: Turn): void {
    super.push(turn)
    this.#firstFarBack ??= turn
    this.#fillFreePlace()
  }

  /** Removes a turn. Returns the turn that has come near the front in its place, if any. */
  override remove(turn: Turn): Turn | undefined {
    if (turn === this.#firstFarBack) this.#firstFarBack = turn.later
    if (turn.position !== 'farBack') this.#nearFrontCount--
    super.remove(turn)
    const movedUp = this.#fillFreePlace()
    assert(this.first !== undefined || this.#nearFrontCount === 0, 'an empty queue counts no call')
    assert(this.first?.position !== 'farBack', 'the first call of the queue is near its front')
    return movedUp
  }

  #fillFreePlace(): Turn | undefined {
    const turn = this.#firstFarBack
    if (turn === undefined || this.#nearFrontCount === READ_AHEAD) return undefined
    turn.comeNearFront()
    this.#nearFrontCount++
    this.#firstFarBack = turn.later
    return turn
  }
}
