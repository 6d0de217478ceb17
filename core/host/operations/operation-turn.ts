/**
 * The place of one call of an operation among the writes of its caller.
 *
 *   exclusive   `run` begins when the earlier writes are applied, so its reads see them. Later writes wait until it has ended.
 *   pipelined   `run` begins when the earlier writes are proposed. Later ones follow the write with which it begins, so all
 *               of them share entries of the log.
 *   grouped     like exclusive, but adjacent calls of the operation run together, and its plugin keeps their order.
 *
 * An operation that declares none is exclusive until a call has shown that it consists of one unconditional write, and for
 * good once a call has done anything else.
 */
import type { Deadline } from '../../base/time.ts'
import type { Step, StepObserver } from '../../store/plugin-calls.ts'
import type { CallOrder, Turn } from '../../store/write/call-order.ts'
import type { Operation } from './operation.ts'

/** Whether all calls of an operation so far consisted of one unconditional write. One for each node. */
export type SingleWrites = Map<Operation, boolean>

/** Renewals pass other calls, and long operations would hold them back. */
export const takesTurn = ({ effect, passes, timeoutMs }: Operation): boolean =>
  effect === 'write' && passes !== 'all' && timeoutMs === undefined

export class OperationTurn implements StepObserver {
  readonly #order: CallOrder
  readonly #turn: Turn
  readonly #operation: Operation
  readonly #singleWrites: SingleWrites
  #hasReturned = false
  #isPipelined = false
  #steps = 0
  #isSingleWrite = false
  /** Writes that have begun, and are not proposed yet. */
  #unproposed = 0

  constructor(order: CallOrder, name: string, operation: Operation, singleWrites: SingleWrites) {
    this.#order = order
    this.#turn = order.take(operation.order === 'grouped' ? name : undefined)
    this.#operation = operation
    this.#singleWrites = singleWrites
  }

  /** Resolves when all earlier calls have had their turn; undefined if they have. See `CallOrder.wait`. */
  wait(deadline: Deadline): Promise<void> | undefined {
    return this.#order.wait(this.#turn, deadline)
  }

  /** After `wait`: the write that has to be applied before `run` begins, if any. */
  begin(): Promise<unknown> | undefined {
    this.#isPipelined = this.#declared ?? this.#singleWrites.get(this.#operation) === true
    return this.#isPipelined ? undefined : this.#order.lastWrite
  }

  /** Whether the operation is declared as pipelined; undefined if its calls have to show that. */
  get #declared(): boolean | undefined {
    const { order, passes } = this.#operation
    if (order !== undefined) return order === 'pipelined'
    return passes === undefined ? undefined : true
  }

  /** `run` has returned its result, or a promise. */
  returned(): void {
    this.#hasReturned = true
    if (this.#declared === undefined && !this.#isSingleWrite) this.#isPipelined = false
    this.#passIfProposed()
  }

  began(step: Step): void {
    this.#isSingleWrite = ++this.#steps === 1 && step === 'write' && !this.#hasReturned
    if (step !== 'read') this.#unproposed++
    if (!this.#isSingleWrite && this.#declared === undefined) this.#singleWrites.set(this.#operation, false)
  }

  proposed(result: Promise<unknown>): void {
    if (this.#turn.state !== 'ended') this.#order.lastWrite = result
    this.#unproposed--
    this.#passIfProposed()
  }

  /** However the call ends. */
  end(hasSucceeded: boolean): void {
    const isNew = this.#declared === undefined && !this.#singleWrites.has(this.#operation)
    if (isNew && hasSucceeded && this.#isSingleWrite) this.#singleWrites.set(this.#operation, true)
    this.#order.end(this.#turn)
  }

  #passIfProposed(): void {
    if (this.#isPipelined && this.#hasReturned && this.#unproposed <= 0) this.#order.end(this.#turn)
  }
}
