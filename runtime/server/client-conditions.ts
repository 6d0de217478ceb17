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
import type { ReadMemory } from '../../engine/node/read-memory.ts'
import type { ClientOutput } from './client-output.ts'

export class ClientConditions {
  readonly #output: ClientOutput
  readonly #onAsked: () => void
  /** The open questions, by the id of their request. */
  readonly #questions = new Map<number, (verdict: boolean) => void>()

  constructor(output: ClientOutput, onAsked: () => void) {
    this.#output = output
    this.#onAsked = onAsked
  }

  get awaitsVerdict(): boolean {
    return this.#questions.size > 0
  }

  /** Asks whether the condition of the request `id` holds. `forget` must follow when the request has ended. */
  ask(id: number, entry: Entry, memory: ReadMemory): Promise<boolean> {
    const { promise, resolve, reject } = Promise.withResolvers<boolean>()
    this.#questions.set(id, resolve)
    // From here on, the output counts the value's memory.
    const { bytes } = memory
    memory.hold(-bytes)
    this.#output.sendQuestion(id, entry, bytes, reject)
    this.#onAsked()
    return promise
  }

  /** Ignores a verdict whose request has ended meanwhile. */
  receiveVerdict(id: number, verdict: unknown): void {
    this.#questions.get(id)?.(verdict === true)
    this.forget(id)
  }

  forget(id: number): void {
    if (this.#questions.delete(id)) this.#output.withdraw(id)
  }
}
