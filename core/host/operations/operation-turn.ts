/**
 * The place of one call of an operation among the writes of its caller.
 *
 *   exclusive   `run` begins when the earlier writes are applied, so its reads see them. Later writes wait until it has ended.
 *   pipelined   `run` begins when the earlier writes are proposed. Later ones follow the write with which it begins, so all
 *               of them share entries of the log.
 *   grouped     like exclusive, but adjacent calls of the operation run together, and its plugin keeps their order.
 *
 * An operation that declares none is exclusive until a call has shown that it consists of one unconditional write, and for
 * good once a call has done anything else. Two exceptions keep it from delaying its caller again and again. It is pipelined
 * while its calls overlap, once a call behind one of them has waited for a second. And it is pipelined for good once a call has
 * lost its turn and written nothing through `call`: it writes through the store of its caller, and so has waited for itself.
 */
import type { Deadline } from '../../base/time.ts'
import type { Step, StepObserver } from '../../store/plugin-calls.ts'
import {
  type CallOrder,
  type SharedPatience,
  type Turn,
  hasRunTooLong,
} from '../../store/order/call-order.ts'
import type { Operation } from './operation.ts'

/** What the calls so far have shown of the operations that declare no order. One for each node. */
export type SeenWrites = Map<Operation, 'single' | 'several' | 'outside'>

/** Renewals pass other calls, and long operations would hold them back. */
export const takesTurn = ({ effect, passes, timeoutMs }: Operation): boolean =>
  effect === 'write' && passes !== 'all' && timeoutMs === undefined

export class OperationTurn implements StepObserver {
  readonly #order: CallOrder
  readonly #turn: Turn
  readonly #operation: Operation
  readonly #seen: SeenWrites
  /** Undefined if the operation declares its order. */
  readonly #patience: SharedPatience | undefined
  #hasReturned = false
  #hasWritten = false
  #isPipelined = false
  #steps = 0
  #isSingleWrite = false
  /** Writes that have begun, and are not proposed yet. */
  #unproposed = 0

  constructor(order: CallOrder, name: string, operation: Operation, seen: SeenWrites) {
    this.#order = order
    this.#operation = operation
    this.#patience = this.#declared === undefined ? order.patienceOf(name).join() : undefined
    this.#turn = order.take(operation.order === 'grouped' ? name : undefined, this.#patience)
    this.#seen = seen
  }

  /** Resolves when all earlier calls have had their turn; undefined if they have. See `CallOrder.wait`. */
  wait(deadline: Deadline): Promise<void> | undefined {
    return this.#order.wait(this.#turn, deadline)
  }

  /** After `wait`: the write that has to be applied before `run` begins, if any. */
  begin(): Promise<unknown> | undefined {
    this.#isPipelined = this.#declared ?? (this.#givesWay || this.#seen.get(this.#operation) === 'single')
    return this.#isPipelined ? undefined : this.#order.lastWrite
  }

  /** Whether the operation is declared as pipelined; undefined if its calls have to show that. */
  get #declared(): boolean | undefined {
    const { order, passes } = this.#operation
    if (order !== undefined) return order === 'pipelined'
    return passes === undefined ? undefined : true
  }

  /** Whether one of the two exceptions applies. */
  get #givesWay(): boolean {
    return this.#patience?.isUsedUp === true || this.#seen.get(this.#operation) === 'outside'
  }

  /** `run` has returned its result, or a promise. */
  returned(): void {
    this.#hasReturned = true
    if (this.#declared === undefined && !this.#isSingleWrite) this.#isPipelined = this.#givesWay
    this.#passIfProposed()
  }

  began(step: Step): void {
    this.#isSingleWrite = ++this.#steps === 1 && step === 'write' && !this.#hasReturned
    if (step !== 'read') {
      this.#unproposed++
      this.#hasWritten = true
    }
    if (this.#isSingleWrite || this.#declared !== undefined) return
    if (this.#hasWritten || this.#seen.get(this.#operation) !== 'outside')
      this.#seen.set(this.#operation, 'several')
  }

  proposed(result: Promise<unknown>): void {
    if (this.#turn.state !== 'ended') this.#order.lastWrite = result
    this.#unproposed--
    this.#passIfProposed()
  }

  /** However the call ends. */
  end(hasSucceeded: boolean): void {
    if (hasSucceeded && this.#declared === undefined) {
      if (this.#isSingleWrite && !this.#seen.has(this.#operation)) this.#seen.set(this.#operation, 'single')
      if (!this.#hasWritten && hasRunTooLong(this.#turn)) this.#seen.set(this.#operation, 'outside')
    }
    this.#patience?.leave()
    this.#order.end(this.#turn)
  }

  #passIfProposed(): void {
    if (this.#isPipelined && this.#hasReturned && this.#unproposed <= 0) this.#order.end(this.#turn)
  }
}
