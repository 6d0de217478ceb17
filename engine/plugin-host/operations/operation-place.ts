/**
 * The place of one call of a plugin's operation in its caller's order (engine/calls/order/call-order.ts). The call
 * waits for the earlier calls on the keys that it declares in `touches`, and holds these keys until it ends.
 *
 * A call that does not read first lets later writes follow sooner: when `run` has returned, and the writes that it has
 * begun are proposed (handed to the log).
 */
import type { Touched } from '../../../core/api/operations.ts'
import type { CallOrder, Place } from '../../calls/order/call-order.ts'
import type { Touches } from '../../calls/order/overlaps.ts'
import type { MarkProposed, Steps } from '../../calls/order/steps.ts'
import { touchesOfCall, withUniquePrefixes, type UsedKey } from '../../calls/order/touches.ts'
import type { ValidCall } from './call-admission.ts'
import { type KeysTest, keysTestOf } from './declared-keys.ts'
import { declaredTouches } from './operation-order.ts'
import type { OrderWarnings } from './order-warnings.ts'

export class OperationPlace implements Steps {
  readonly touches: Touches
  readonly #valid: ValidCall
  readonly #place: Place
  readonly #warnings: OrderWarnings
  /** What the operation's `touches` returned for this call's input. Undefined for all keys. */
  readonly #declared: readonly Touched[] | undefined
  readonly #readsFirst: boolean
  readonly #followsAllWrites: boolean
  /** Created at the first `check`. */
  #areDeclared: KeysTest | undefined
  /** The writes that have begun and are not proposed, plus one until `run` has returned. */
  #unproposed = 1

  /** @throws if the operation's function `touches` throws, or returns an invalid result. */
  constructor(callOrder: CallOrder, valid: ValidCall, warnings: OrderWarnings) {
    const { registered, call, input } = valid
    const { passes, order = passes === 'reads' ? 'afterWrites' : undefined } = registered.operation
    const isDryRun = call.isDryRun === true
    this.#valid = valid
    this.#warnings = warnings
    this.#declared = declaredTouches(registered, input)
    this.touches = touchesOfCall(this.#declared, call)
    this.#readsFirst = isDryRun || order === undefined || order === 'grouped'
    this.#followsAllWrites = order === 'afterWrites'
    this.#place = callOrder.take({
      follows: () => this.follows,
      holds: isDryRun ? 'nothing' : this.touches,
      readsFirst: this.#readsFirst,
      group: order === 'grouped' && !isDryRun ? registered.name : undefined,
      isOperation: true,
    })
  }

  get follows(): Touches {
    if (this.#followsAllWrites) return undefined
    return withUniquePrefixes(this.touches, this.#valid.store.backend.log.machine)
  }

  /** See `Place.waitToStart`. */
  waitToStart(): Promise<void> | undefined {
    return this.#place.waitToStart(this.#valid.call, this.#valid.input)
  }

  /** Reports that the operation's `run` has returned, perhaps a promise. */
  runReturned(): void {
    this.#countProposed()
  }

  /** Must be called however the call ends. */
  end(): void {
    this.#place.end()
  }

  beginWrite(): MarkProposed {
    this.#unproposed++
    let isCounted = false
    return () => {
      if (!isCounted) this.#countProposed()
      isCounted = true
    }
  }

  #countProposed(): void {
    if (--this.#unproposed === 0 && !this.#readsFirst) this.#place.markProposed()
  }

  /** Calls that do not read first are not checked, to keep them fast. */
  get isChecked(): boolean {
    return this.#declared !== undefined && this.#readsFirst
  }

  /** Warns the plugin's author if one call of the store uses a key that the operation has not declared. */
  check(usedKeys: readonly UsedKey[], isRead: boolean): void {
    this.#areDeclared ??= keysTestOf(this.#declared!)
    if (!this.#areDeclared(usedKeys, isRead)) this.#warnings.undeclaredKey(this.#valid.registered)
  }
}
