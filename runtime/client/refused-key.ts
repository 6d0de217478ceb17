/** Completes the error of a call that was not sent, so that it is the one that the node would give. */
import { nameKeyIn } from '../../core/base/key-in-error.ts'
import { Writer } from '../../core/codec/bytes.ts'
import { encodeValue } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import type { StoreOperation } from '../../core/store/operation.ts'
import type { NodeHello } from '../protocol/messages.ts'

interface Item {
  readonly key?: unknown
  readonly value?: unknown
}

type Limits = Pick<NodeHello, 'frameBytes' | 'valueBytes'>

/**
 * Names the key in the error. A value that exceeds a limit of the connection is reported with the node's own limit,
 * which is lower. The client checks that only here, because it may have been raised since the hello.
 *
 * @param given the parameters of the call.
 */
export function withRefusedKey(
  error: unknown,
  operation: StoreOperation,
  given: readonly unknown[],
  limits: Limits,
): unknown {
  if (!ConcordError.is(error) || error.details?.['key'] !== undefined) return error
  const isTooLarge = error.code === 'VALUE_TOO_LARGE' || error.details?.['limit'] === limits.frameBytes
  if (isTooLarge || error.code === 'INVALID_VALUE') {
    for (const { key, value } of itemsOf(operation, given)) {
      const refusal = refusalOf(value, isTooLarge ? limits.valueBytes : undefined)
      if (refusal !== undefined) return nameKeyIn(isTooLarge ? refusal : error, key)
    }
  }
  return nameKeyIn(error, operation.keys?.(given[0] as never))
}

/** The keys and values that a call would write. */
function itemsOf({ params }: StoreOperation, [first, second]: readonly unknown[]): readonly Item[] {
  if (Object.values(params)[1] === 'value') return [{ key: first, value: second }]
  const { success, failure } = Object(first) as Record<string, unknown>
  return [first, success, failure].flatMap((list) =>
    Array.isArray(list) ? list.map((item) => Object(item) as Item) : [],
  )
}

function refusalOf(value: unknown, maxBytes: number | undefined): unknown {
  try {
    if (value !== undefined) encodeValue(new Writer(64), value, maxBytes)
    return undefined
  } catch (error) {
    return error
  }
}
