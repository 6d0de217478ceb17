/**
 * Lets plugins take part in writing and reading values. It runs the functions ("taps") that plugins have registered on
 * the hooks `write`, `read`, `compress` and `trace`. The hooks are sealed before this class is created, so it asks only
 * once which of them are in use.
 */
import type { CallRequest, Write } from '../../../core/api/hook-events.ts'
import type { Key } from '../../../core/api/types.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { openStored } from '../../../core/codec/index.ts'
import type { BuiltinRecords } from '../../../core/hooks/builtin-records.ts'
import type { PackingCompressor } from '../../../core/hooks/compressor.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import { callWrite } from '../../../core/hooks/value-taps.ts'
import type { ReadTaps } from '../../../core/hooks/read-taps.ts'
import { type Machine, type RecordView, find, openAt, revisionAt } from '../../../core/machine/index.ts'
import type { Call } from '../options/call-options.ts'
import { valueToRewrite } from './rewritten-value.ts'
import { TransformedWrites } from './transformed-writes.ts'

export class ValueHooks {
  readonly hasWriteHooks: boolean
  readonly hasReadHooks: boolean
  readonly compresses: boolean
  /** Says which keys the `read` taps concern. */
  readonly readTaps: ReadTaps
  /** Says which writes the `write` taps do not see. */
  readonly records: BuiltinRecords
  readonly #traces: boolean
  readonly #hooks: Hooks
  readonly #machine: () => Machine
  /**
   * Refuses writes, such as increments, that cannot work on a value that taps transform. Set if a plugin taps `read`.
   */
  readonly #transformed: TransformedWrites | undefined

  constructor(hooks: Hooks, machine: () => Machine) {
    this.#hooks = hooks
    this.#machine = machine
    this.hasWriteHooks = hooks.write.isUsed()
    this.hasReadHooks = hooks.read.isUsed()
    this.compresses = hooks.compress.isUsed()
    this.#traces = hooks.trace.isUsed()
    this.readTaps = hooks.read
    this.records = hooks.records
    if (this.hasReadHooks) this.#transformed = new TransformedWrites(hooks, machine)
  }

  /**
   * A plugin can declare that it keeps `records` of its own under a prefix of the users' keys. Returns whether one of
   * the writes is a `touch` of a key under such a prefix that is not one of those records. The event `call.finished`
   * reports this.
   */
  touchesNonRecord(writes: readonly Write[]): boolean {
    return writes.some(this.records.touchesNonRecord)
  }

  /** Returns the trace context to store with a write in the log. A `trace` tap can override the call's own context. */
  traceOf(operation: string, call: Call): string | undefined {
    const { options, record } = call
    const { caller } = call.origin ?? call
    const hookTrace = this.#traces
      ? this.#hooks.trace.call({ call: record?.call, operation, options, caller })
      : undefined
    return hookTrace ?? record?.trace
  }

  /** Returns the compressor for the values of a write, or undefined if they are not to be compressed. */
  compressorOf({ options }: Call): PackingCompressor | undefined {
    return this.compresses ? this.#hooks.compress.call(options) : undefined
  }

  /**
   * Whether these writes must pass through `runWriteHooks`. Even without a `write` tap, an increment must do so if a
   * `read` tap concerns its key. The increment may have to be refused, because it would work on the stored value and
   * not on the value that callers read.
   */
  needsWriteHooks(writes: readonly Write[]): boolean {
    if (this.hasWriteHooks) return true
    return this.hasReadHooks && writes.some(({ op, key }) => op === 'increment' && this.hasReadHookFor(key))
  }

  /** Passes writes through the `write` taps, keeping their order. Returns a promise only if a tap is asynchronous. */
  runWriteHooks(
    request: CallRequest,
    writes: readonly Write[],
  ): readonly Write[] | Promise<readonly Write[]> {
    const writeRequest = { ...request, writes }
    const rewritten = this.#transformed?.callWrite(writeRequest) ?? callWrite(this.#hooks, writeRequest)
    return rewritten instanceof Promise ? rewritten.then((late) => late.writes) : rewritten.writes
  }

  /**
   * Turns a stored value back into the value that must be written to store it again. That can differ from what a caller
   * reads, because a `read` tap may mask a part. See `OperationCall.beforeWriteHooks`.
   */
  async beforeWriteHooks(
    stored: Pick<RecordView, 'key' | 'revision'> & { readonly value?: unknown },
    request: CallRequest,
  ): Promise<unknown> {
    const { key, revision } = stored
    const value = stored.value === undefined ? this.#storedAt(key, revision) : stored.value
    if (value === undefined || !this.hasReadHookFor(key)) return value
    // A tap may change its argument.
    const readValue = this.afterReadHooks(copyArgument(value), { key, revision }, request)
    return valueToRewrite(this.#hooks, { key, revision, value }, readValue, request)
  }

  #storedAt(key: Key, revision: number): unknown {
    const { users } = this.#machine()
    const slot = find(users, key)
    return slot !== -1 && revisionAt(users, slot) === revision ? openAt(users, slot) : undefined
  }

  /** Whether a `read` tap concerns this key. */
  hasReadHookFor(key: Key): boolean {
    return this.hasReadHooks && this.readTaps.concernsKey(key)
  }

  /** Decodes the value of a record, and passes it through the `read` taps. */
  runReadHooks(record: Pick<RecordView, 'key' | 'revision' | 'value'>, request: CallRequest): unknown {
    const value = openStored(record.value)
    return this.afterReadHooks(value, record, request)
  }

  /** Passes a decoded value through the `read` taps. */
  afterReadHooks(
    value: unknown,
    { key, revision }: Pick<RecordView, 'key' | 'revision'>,
    request: CallRequest,
  ): unknown {
    if (!this.hasReadHookFor(key)) return value
    return this.readTaps.call(value, { ...request, key, revision })
  }
}
