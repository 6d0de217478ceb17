/**
 * Lets a client's `putIf` or `deleteIf` with a `condition` be one request, which keeps its place among the client's
 * writes like any other. The function cannot leave the client. So the node runs the call, and where it would call the
 * function, it sends the client the entry as a "question". The client replies with a "verdict", true or false. After a
 * conflict, the node asks again.
 *
 * A verdict is a message of its own kind, and not a request. So it passes the client's windows and the node's queues,
 * which may be full of writes that wait for this very call.
 */
import type { Entry } from '../../core/api/types.ts'
import { ConcordError } from '../../core/errors.ts'
import type { ReadMemory } from '../../engine/node/read-memory.ts'
import type { ClientOutput } from './client-output.ts'

const stopped = (): ConcordError =>
  new ConcordError('STOPPED', 'this node has stopped before the condition was checked', {
    outcome: 'not-applied',
  })

export class ClientConditions {
  readonly #output: ClientOutput
  readonly #onAsked: () => void
  /** The open questions, by the id of their request. */
  readonly #questions = new Map<number, PromiseWithResolvers<boolean>>()
  #isClosed = false

  constructor(output: ClientOutput, onAsked: () => void) {
    this.#output = output
    this.#onAsked = onAsked
  }

  get awaitsVerdict(): boolean {
    return this.#questions.size > 0
  }

  /** Asks whether the condition of the request `id` holds. `forget` must follow when the request has ended. */
  ask(id: number, entry: Entry, memory: ReadMemory): Promise<boolean> {
    if (this.#isClosed) return Promise.reject(stopped())
    const question = Promise.withResolvers<boolean>()
    this.#questions.set(id, question)
    // From here on, the output counts the value's memory.
    const { bytes } = memory
    memory.hold(-bytes)
    this.#output.sendQuestion(id, entry, bytes, question.reject)
    this.#onAsked()
    return question.promise
  }

  /** Ignores a verdict whose request has ended meanwhile. */
  receiveVerdict(id: number, verdict: unknown): void {
    this.#questions.get(id)?.resolve(verdict === true)
    this.forget(id)
  }

  /** Fails the open questions and all later ones, so that a client which does not reply cannot keep its node open. */
  close(): void {
    this.#isClosed = true
    for (const { reject } of this.#questions.values()) reject(stopped())
  }

  forget(id: number): void {
    if (this.#questions.delete(id)) this.#output.withdraw(id)
  }
}
