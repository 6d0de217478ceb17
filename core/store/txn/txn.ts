/**
 * Executes transactions: one command that compares revisions and writes, or, when there is nothing to write,
 * one linearizable read without an entry in the log. Transaction functions commit here too.
 */
import { toTxn } from '../results.ts'
import { revisionIn } from '../call-events.ts'
import type { Call } from '../call-options.ts'
import { type CheckedTxn, checkTxn, isReadOnly } from './conditions.ts'
import type { CallRequest, Write } from '../../api/hook-events.ts'
import type { CommandResult, TxnDone } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { KeyLocks } from './key-locks.ts'
import type { Effect } from '../../api/operations.ts'
import { type ViewRevision, notingRevision } from '../scan/view-revision.ts'
import { type OptimisticStore, runTransaction } from './optimistic.ts'
import { withGrace } from '../promised.ts'
import { type ReadPath, readAccess } from '../read.ts'
import { needsSteps } from '../read-steps.ts'
import type { Key, Transaction, TxnRequest, TxnResult } from '../../api/types.ts'
import { type WritePath, encodeRewritten } from '../write/write.ts'

export class TxnPath {
  readonly #log: ReplicatedLog
  readonly #reads: ReadPath
  readonly #writes: WritePath
  readonly #locks: KeyLocks

  constructor(log: ReplicatedLog, reads: ReadPath, writes: WritePath, locks: KeyLocks) {
    this.#log = log
    this.#reads = reads
    this.#writes = writes
    this.#locks = locks
  }

  commit(operation: string, request: TxnRequest, call: Call): Promise<TxnResult> {
    const txn = checkTxn(request, this.#log.machine.settings.batch)
    return isReadOnly(txn)
      ? this.#read(operation, txn, linearizable(call))
      : this.#write(operation, txn, call)
  }

  /** Runs a transaction function until everything that it read is unchanged at its commit. */
  run<R>(what: (tx: Transaction) => R | Promise<R>, call: Call): Promise<R> {
    noteKeys(call, 'read', [])
    return runTransaction(this.optimist('txn', call), what, call.record)
  }

  /** Reads and commits on behalf of one call: its deadline, its signal, its request id. */
  optimist(operation: string, call: Call): OptimisticStore {
    const fresh = linearizable(call)
    return {
      read: (keys) => {
        if (operation === 'txn') noteKeys(call, 'read', keys)
        return this.#reads.many(operation, keys, fresh, (record, now, request) =>
          this.#reads.entry(record, now, request),
        )
      },
      commit: (request) => this.commit(operation, request, call),
      within: (work) => this.#log.within(work, withGrace(call)),
      untilLocked: (lock) => this.#log.within(lock, call),
      leftMs: () => call.deadlineMs - this.#log.nowMs(),
      obstacle: async () => {
        if (this.#log.status().leader !== null) return undefined
        return this.#log.readPoint('leader', 0, call).then(
          () => undefined,
          (error: unknown) => error,
        )
      },
      locks: this.#locks,
    }
  }

  #write(operation: string, txn: CheckedTxn, call: Call): Promise<TxnResult> {
    const all = [...txn.success, ...txn.failure]
    const writes = all.filter((op): op is Write => op.op !== 'get')
    // The other calls have reported their keys already.
    if (operation === 'txn') {
      noteKeys(call, 'write', writes.map(keyOf))
      if (call.record !== undefined)
        call.record.hasTtl = writes.some((write) => 'ttlMs' in write && write.ttlMs !== undefined)
    }
    const gets = all.filter(({ op }) => op === 'get')
    // Reads are part of the result, which is built in one step: if they are too large, the call is refused before it writes.
    try {
      needsSteps(this.#log.machine.users, gets.map(keyOf))
    } catch (error) {
      return this.#refuseIfAuthorized(operation, gets.map(keyOf), call, error)
    }
    // The result of an increment reveals the value.
    const reads = [...txn.compares, ...gets, ...writes.filter(({ op }) => op === 'increment')]
    const map = (done: CommandResult, request: CallRequest): TxnResult => {
      const result = toTxn(done as TxnDone, (record) => this.#reads.entryNow(record, request))
      if (call.record !== undefined) call.record.revision = revisionIn(result)
      return result
    }
    const access = reads.map(({ key }) => readAccess(key))
    return this.#writes.write(operation, writes, call, encodeRewritten(txn), map, access)
  }

  /** The error states the size of the values, so a caller that may not read them is refused for that instead. */
  async #refuseIfAuthorized(
    operation: string,
    keys: readonly Key[],
    call: Call,
    error: unknown,
  ): Promise<never> {
    await this.#reads.authorize(operation, keys, call)
    throw error
  }

  async #read(operation: string, txn: CheckedTxn, call: Call): Promise<TxnResult> {
    const keys = [...txn.compares, ...txn.success, ...txn.failure].map(keyOf)
    if (operation === 'txn') noteKeys(call, 'read', keys)
    const viewRevision: ViewRevision = { revision: undefined }
    const noting = { ...call, options: notingRevision(call.options, viewRevision) }
    const records = await this.#reads.many(operation, keys, noting, (record, now, request) =>
      this.#reads.entry(record, now, request),
    )
    const revision = viewRevision.revision!
    const succeeded = txn.compares.every((compare, at) => (records[at]?.revision ?? 0) === compare.revision)
    const from = txn.compares.length + (succeeded ? 0 : txn.success.length)
    const branch = succeeded ? txn.success : txn.failure
    return { succeeded, revision, results: branch.map((_, at) => ({ entry: records[from + at] })) }
  }
}

/** For the events of a transaction: the keys that it writes, or reads while it writes none. */
function noteKeys({ record }: Call, effect: Effect, keys: readonly Key[]): void {
  if (record === undefined) return
  record.effect = effect
  record.keys = keys.length === 0 ? undefined : keys
}

const keyOf = ({ key }: { readonly key: Key }): Key => key

/** Makes a read linearizable if a commit depends on it. */
export const linearizable = (call: Call): Call =>
  call.consistency === 'eventual' ? { ...call, consistency: 'leader' } : call
