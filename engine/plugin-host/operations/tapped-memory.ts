/** `call.memory` on a node with `read` taps: the values of changes pass them before they become part of a result. */
import type { ResultMemory } from '../../../core/api/operations.ts'
import type { RecordedChange } from '../../../core/machine/recorded.ts'
import type { Admission } from '../../calls/access/admission.ts'
import type { ReadMemory } from '../../node/read-memory.ts'
import type { OperationCall } from './operation.ts'

/** A wrapper, because a gateway passes one `ReadMemory` to calls that may have different callers. */
export class TappedMemory implements ResultMemory {
  readonly counted: ReadMemory
  readonly #admission: Admission
  readonly #afterReadHooks: OperationCall['afterReadHooks']

  constructor(counted: ReadMemory, admission: Admission, afterReadHooks: OperationCall['afterReadHooks']) {
    this.counted = counted
    this.#admission = admission
    this.#afterReadHooks = afterReadHooks
  }

  keepChanged(change: RecordedChange, field: 'value' | 'previous'): unknown {
    const { key } = change
    if (!this.#admission.values.hasReadHookFor(key)) return this.counted.keepChanged(change, field)
    const value = change[field]
    if (value === undefined) return undefined
    const revision = field === 'value' ? change.revision : change.previousRevision
    const bytes = field === 'value' ? change.uncompressedValueBytes : change.uncompressedPreviousBytes
    return this.counted.keep(this.#afterReadHooks({ key, revision, value }), bytes)
  }

  get bytes(): number {
    return this.counted.bytes
  }

  get options(): object {
    return this.counted.options
  }

  wait(bytes: number): Promise<void> | undefined {
    return this.counted.wait(bytes)
  }

  hold(bytes: number): void {
    this.counted.hold(bytes)
  }

  keep(value: unknown, bytes: number): unknown {
    return this.counted.keep(value, bytes)
  }

  open(keptValue: unknown): unknown {
    return this.counted.open(keptValue)
  }
}
