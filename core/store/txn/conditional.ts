/**
 * Executes conditional writes. A condition on the revision, or on absence, is part of the command, and the machine
 * checks it; `expected` and `condition` are checked here first: see value-condition.ts.
 */
import { toConditional } from '../results.ts'
import type { Call } from '../call-options.ts'
import type { CheckedCondition } from './conditions.ts'
import type { CallRequest, Write } from '../../api/hook-events.ts'
import type { ValueConditionPath } from './value-condition.ts'
import type { CommandResult, TxnDone } from '../../machine/index.ts'
import { type ReadPath, readAccess } from '../read.ts'
import type { ConditionalResult } from '../../api/types.ts'
import { type WritePath, encodeCompared } from '../write/write.ts'

export class ConditionalPath {
  readonly #reads: ReadPath
  readonly #writes: WritePath
  readonly #valueConditions: ValueConditionPath

  constructor(reads: ReadPath, writes: WritePath, valueConditions: ValueConditionPath) {
    this.#reads = reads
    this.#writes = writes
    this.#valueConditions = valueConditions
  }

  write(
    operation: 'putIf' | 'deleteIf',
    write: Write,
    condition: CheckedCondition,
    call: Call,
  ): Promise<ConditionalResult> {
    if (condition.kind !== 'revision') return this.#valueConditions.write(operation, write, condition, call)
    const compares = [{ key: write.key, revision: condition.revision }]
    const map = (done: CommandResult, request: CallRequest): ConditionalResult =>
      toConditional(done as TxnDone, condition.absent, (record) => this.#reads.entryNow(record, request))
    // The result reveals whether the condition holds, and the current entry: that needs the permission to read.
    return this.#writes.write(operation, [write], call, encodeCompared(compares), map, [
      readAccess(write.key),
    ])
  }
}
