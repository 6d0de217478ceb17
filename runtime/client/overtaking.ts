/**
 * Decides whether a failed write may be repeated, or has been "overtaken": it could now take effect after a later
 * write that must follow it. send-order.ts numbers the writes in the order of their calls, and reports their outcomes.
 *
 * A write that certainly had no effect is overtaken as soon as such a later write may have been applied. A write with
 * an unknown outcome is overtaken only by one that is known to have succeeded. That allows the client to repeat all the
 * writes that were lost together with one connection. Their node received them in order, and their request ids keep
 * those that it has applied from being applied again.
 *
 *   failed write                                        the later writes that count
 *   `putIf`, `deleteIf` with `expected` or `condition`  those that name its key, even if their outcome is unknown
 *   any other `putIf` or `deleteIf`                     those that name its key, messages and releases
 *   any other write                                     all, so that a `put` need not pay for a table of keys
 *
 * The first row is stricter because a request id does not record that a value did not match. A later write to the key
 * could make it match now.
 */
import type { Key } from '../../core/api/types.ts'
import type { Outcome } from '../../core/errors.ts'
import { type Guards, listGuards } from '../../core/machine/index.ts'
import type { Touches } from '../../engine/calls/order/overlaps.ts'
import { keyOperations } from '../../engine/calls/store/key-operations.ts'
import { itemsOf, touchesOf } from '../../engine/calls/store/method-call.ts'
import type { RequestHead } from '../protocol/messages.ts'
import { isMessageOrRelease, mayBeRecord } from './operation-keys.ts'
import type { ClientRequest } from './request.ts'

export interface NumberedWrite {
  /** Later calls have higher numbers. */
  readonly number: number
  readonly request: ClientRequest
}

export type AttemptOutcome = 'applied' | Outcome

/** The highest numbers among some writes that have been answered. */
class LatestWrites {
  #applied = 0
  /** Also counts the writes with an unknown outcome. */
  #perhapsApplied = 0

  add(number: number, outcome: 'applied' | 'unknown'): void {
    if (outcome === 'applied' && number > this.#applied) this.#applied = number
    if (number > this.#perhapsApplied) this.#perhapsApplied = number
  }

  hasLaterThan(number: number, countsUnknown: boolean): boolean {
    return number < (countsUnknown ? this.#perhapsApplied : this.#applied)
  }
}

/** The writes that have named a key, since a conditional write to that key began. */
class WritesOnKey extends LatestWrites {
  /** The number of conditional writes to the key that have not ended. */
  conditionalWrites = 0
}

export class Overtaking {
  readonly #all = new LatestWrites()
  /** Has the keys of the conditional writes in progress. While it is empty, only `#all` is kept up to date. */
  readonly #byKey = new Map<unknown, WritesOnKey>()
  /** The writes whose keys the client does not know. */
  readonly #onAnyKey = new LatestWrites()
  readonly #messagesAndReleases = new LatestWrites()

  /** `end` must follow. */
  begin({ request: { head } }: NumberedWrite): void {
    if (isConditional(head)) this.#byKey.getOrInsertComputed(head['key'], newWritesOnKey).conditionalWrites++
  }

  end({ request: { head } }: NumberedWrite): void {
    if (!isConditional(head)) return
    if (--this.#byKey.get(head['key'])!.conditionalWrites === 0) this.#byKey.delete(head['key'])
  }

  answered({ number, request }: NumberedWrite, outcome: AttemptOutcome): void {
    if (outcome === 'not-applied') return
    this.#all.add(number, outcome)
    if (this.#byKey.size === 0) return
    const { touches, followsPlainWrites } = orderOf(request)
    if (touches === undefined) return this.#onAnyKey.add(number, outcome)
    if (followsPlainWrites) this.#messagesAndReleases.add(number, outcome)
    for (const touched of [...touches, ...guardedKeys(request.head)]) {
      const key = typeof touched === 'string' ? touched : touched.key
      if (key !== undefined) this.#byKey.get(key)?.add(number, outcome)
      else for (const writes of this.#below(Object(touched).prefix)) writes.add(number, outcome)
    }
  }

  *#below(prefix: string): Iterable<WritesOnKey> {
    for (const [key, writes] of this.#byKey) if (String(key).startsWith(prefix)) yield writes
  }

  /**
   * Call it only while no later write is in flight.
   *
   * @param isUnknown whether an attempt of this write may have taken effect.
   */
  isOvertaken({ number, request: { head } }: NumberedWrite, isUnknown: boolean): boolean {
    if (!isConditional(head)) return this.#all.hasLaterThan(number, !isUnknown)
    const related = [this.#byKey.get(head['key'])!, this.#onAnyKey]
    const comparesValue = head['expected'] !== undefined || head['asks'] === true
    if (comparesValue) return related.some((writes) => writes.hasLaterThan(number, true))
    return [...related, this.#messagesAndReleases].some((writes) => writes.hasLaterThan(number, !isUnknown))
  }
}

const newWritesOnKey = (): WritesOnKey => new WritesOnKey()

const isConditional = ({ method }: RequestHead): boolean => method === 'putIf' || method === 'deleteIf'

const KEY_OPERATIONS = new Map(keyOperations.map((operation) => [operation.name, operation]))

interface OrderOfWrite {
  /** The keys that the write names. Undefined if the client does not know them. */
  readonly touches: Touches
  /** Whether it is a message or a release, which comes after the earlier plain writes to all keys. */
  readonly followsPlainWrites: boolean
}

function orderOf({ head, operationKeys }: ClientRequest): OrderOfWrite {
  if (head.method === 'operation')
    return { touches: operationKeys, followsPlainWrites: isMessageOrRelease(String(head['name'])) }
  const operation = KEY_OPERATIONS.get(head.method)
  if (operation === undefined) return { touches: undefined, followsPlainWrites: true }
  // The first argument has the keys, and is in the head under the name of its parameter.
  const first = head[Object.keys(operation.params)[0]!]
  const followsPlainWrites = itemsOf({ operation, first }).some(
    ({ op, key }) => op === 'delete' && mayBeRecord(key),
  )
  return { touches: touchesOf({ operation, first }), followsPlainWrites }
}

function guardedKeys({ options }: RequestHead): Key[] {
  const guard = options?.['guard'] as Guards | undefined
  return guard === undefined ? [] : listGuards(guard).map(({ key }) => key)
}
