/**
 * Chooses which of a client's waiting answers is sent next, so that a slow link is used for answers that arrive in
 * time. Answers normally keep their order, with two exceptions:
 *
 * - Small answers overtake large ones. After each large answer, they may send as many bytes as that answer had. So
 *   neither kind can shut out the other.
 * - An answer that would arrive after its deadline is put behind all others. Without that rule, a client that keeps
 *   asking for more than its link can carry would get only answers that have waited too long, and every read would
 *   fail. The answer is not refused, because the estimate may be wrong.
 */
import { SMALL_BYTES } from '../../engine/node/read-budget.ts'
import { Fifo } from '../protocol/fifo.ts'

export interface WaitingAnswer {
  /** The id of the request. */
  readonly id: number
  readonly bytes: number
  /** Whether the answer would probably arrive after its deadline, even if it were sent now. */
  readonly isTooLate: () => boolean
}

export class AnswerLine<Answer extends WaitingAnswer> {
  readonly #small = new Fifo<number, Answer>()
  readonly #large = new Fifo<number, Answer>()
  readonly #late = new Fifo<number, Answer>()
  /** How many bytes of small answers may still go before the next large answer. */
  #smallShareBytes = 0

  push(answer: Answer): void {
    const queue = answer.bytes <= SMALL_BYTES ? this.#small : this.#large
    queue.push(answer.id, answer)
  }

  /** Removes and returns the answer to send next. */
  shift(): Answer | undefined {
    for (;;) {
      const isSmall = this.#large.size === 0 || (this.#small.size > 0 && this.#smallShareBytes > 0)
      const answer = (isSmall ? this.#small : this.#large).shift()
      if (answer === undefined) return this.#late.shift()
      if (!answer.isTooLate()) {
        this.#smallShareBytes = isSmall ? this.#smallShareBytes - answer.bytes : answer.bytes
        return answer
      }
      this.#late.push(answer.id, answer)
    }
  }

  get(id: number): Answer | undefined {
    return this.#small.get(id) ?? this.#large.get(id) ?? this.#late.get(id)
  }

  remove(id: number): Answer | undefined {
    return this.#small.remove(id) ?? this.#large.remove(id) ?? this.#late.remove(id)
  }

  /** Returns a copy. */
  all(): Answer[] {
    return [...this.#late.values(), ...this.#large.values(), ...this.#small.values()]
  }
}
