/**
 * Proposes admitted writes: encodes the command once, directly into the entry that is being filled, and converts
 * its result for the caller. Two kinds take a longer path: writes admitted by rights that may change before they
 * are applied, and large values that a plugin compresses.
 */
import type { Writer } from '../../codec/bytes.ts'
import { BufferRules } from './buffer-rules.ts'
import type { Call } from '../call-options.ts'
import { type BareCommand, type PendingCommand, compressed } from './bare-command.ts'
import type { Admitted, Admission } from '../admission.ts'
import {
  type EncodeUnder,
  GuardedWrite,
  type MapResult,
  PLAIN_HEADER,
  UnguardedWrite,
  headerOf,
} from './guarded-write.ts'
import type { PackingCompressor } from '../../hooks/compressor.ts'
import type { CallRequest, Write } from '../../api/hook-events.ts'
import {
  type CommandResult,
  type Header,
  callOf,
  encodeInto,
  encodePut,
  encodeUnder,
} from '../../machine/index.ts'
import { PostponedProposal } from '../../node/postponed.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Observer } from '../../node/waiters.ts'
import { copyWrites } from './copied-values.ts'
import { asPromise, withGrace } from '../promised.ts'
import type { Key } from '../../api/types.ts'

/** Memory of a call that waits for admission, besides its keys and values. */
export const HELD_CALL_BYTES = 512

export type Encode = (writer: Writer, header: Header, writes: readonly Write[], maxBytes: number) => void

/** A command in the entry that is being filled, and the call that it belongs to. */
interface Encoded<R> {
  readonly writer: Writer
  readonly start: number
  readonly header: Header
  /** Or the key of a single put. */
  readonly writes: readonly Write[] | Key
  readonly call: Call
  readonly map: ((done: CommandResult) => R) | undefined
  /** Absent on the fast path, where no plugin authorizes calls. */
  readonly request?: CallRequest
}

export class Proposing {
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #buffers: BufferRules

  constructor(log: ReplicatedLog, admission: Admission) {
    this.#log = log
    this.#admission = admission
    this.#buffers = new BufferRules(log)
  }

  propose<R>(
    admitted: Admitted,
    writes: readonly Write[],
    call: Call,
    encode: Encode,
    map: MapResult<R> | undefined,
  ): Promise<R> {
    const { request, guard } = admitted
    const compressor = this.#admission.compressorOf(call)
    const leastBytes = compressor?.leastBytes ?? Infinity
    if (guard === undefined) {
      const header = this.#headerOf(request.operation, call, request.actor)
      const mapped = map && ((done: CommandResult) => map(done, request))
      return this.#log.propose<R>(
        (writer) => {
          const start = writer.length
          this.#begin(writer)
          encode(writer, header, writes, this.#valueBytes)
          const encoded = { writer, start, header, writes, call, map: mapped, request }
          if (writer.metBuffer && this.#isForBuffers(call))
            this.#replace(encoded, this.bare(writes, call, encode))
          else if (writer.length - start >= leastBytes) this.#compress(encoded, compressor!)
        },
        call,
        mapped,
        this.#observerOf(request),
      )
    }
    const { order } = this.#admission
    if (order.isTurnOf(guard) && writes.every((write) => isFixed(write, leastBytes))) {
      const again: EncodeUnder = (writer, header) => encode(writer, header, writes, this.#valueBytes)
      return new GuardedWrite(this.#log, this.#admission, admitted, again, call, map).propose()
    }
    // Encoded now, because the caller may change its objects afterwards, and the command may have to be proposed again.
    return asPromise(() => {
      const bare = this.bare(writes, call, encode)
      return 'ready' in bare
        ? this.#whenReady(bare, writes, call, (late) => this.proposeBare(admitted, late, map))
        : this.proposeBare(admitted, bare, map)
    })
  }

  put<R>(
    key: Key,
    value: unknown,
    ttlMs: number | undefined,
    call: Call,
    observer: Observer | undefined,
  ): Promise<R> {
    const header = this.#headerOf('put', call)
    const compressor = this.#admission.compressorOf(call)
    const leastBytes = compressor?.leastBytes ?? Infinity
    return this.#log.propose<R>(
      (writer) => {
        const start = writer.length
        this.#begin(writer)
        encodePut(writer, header, key, value, ttlMs, this.#valueBytes)
        if (writer.metBuffer && this.#isForBuffers(call)) {
          const bare = this.bare([{ op: 'put', key, value, ttlMs }], call, encodeFirst)
          this.#replace({ writer, start, header, writes: key, call, map: undefined }, bare)
        }
        // Checked after encoding, when the size is known at no cost: few values are large.
        else if (writer.length - start >= leastBytes)
          this.#compress({ writer, start, header, writes: key, call, map: undefined }, compressor!)
      },
      call,
      undefined,
      observer,
    )
  }

  /** The command by itself, its large values compressed. */
  bare(writes: readonly Write[], given: Call, encode: Encode): BareCommand | PendingCommand {
    const { bare } = this.#admission
    const write = (writer: Writer): void => encode(writer, PLAIN_HEADER, writes, this.#valueBytes)
    encodeInto(bare, (writer) => {
      this.#begin(writer)
      write(writer)
    })
    const command = bare.take()
    let call = given
    if (bare.metBuffer && this.#isForBuffers(call)) {
      if (this.#buffers.isOpen) return this.#whenAsked(writes, call, encode)
      // A retry may be encoded differently, on another node or at another time: the fingerprint must not depend on that.
      encodeInto(bare, write)
      call = { ...call, fingerprint: callOf(bare.take()) }
    }
    const compressor = this.#admission.compressorOf(call)
    const smaller = compressor && compressed(command, 0, command.length, compressor, call)
    return smaller ?? { command, call }
  }

  #begin(writer: Writer): void {
    writer.keepsBuffers = this.#buffers.areKept
    writer.metBuffer = false
  }

  /** Whether a command with a `Buffer` must not be proposed as it was encoded. */
  #isForBuffers({ requestId, fingerprint }: Call): boolean {
    return (
      this.#buffers.isOpen || (requestId !== undefined && fingerprint === undefined && this.#buffers.areKept)
    )
  }

  #whenAsked(writes: readonly Write[], call: Call, encode: Encode): PendingCommand {
    const { own, bytes } = copyWrites(writes)
    const ready = this.#buffers.ask().then(() => {
      const later = this.bare(own, call, encode)
      return 'ready' in later ? later.ready : later
    })
    return { bytes, ready }
  }

  proposeBare<R>(
    admitted: Admitted,
    { command, call }: BareCommand,
    map: MapResult<R> | undefined,
  ): Promise<R> {
    const { request, guard } = admitted
    if (guard !== undefined) return this.#inTurn(admitted, command, call, map)
    const header = this.#headerOf(request.operation, call, request.actor)
    return this.#log.propose<R>(
      (writer) => encodeUnder(writer, header, command),
      call,
      map && ((done) => map(done, request)),
      this.#observerOf(request),
    )
  }

  #observerOf(request: CallRequest | undefined): Observer | undefined {
    return request !== undefined && this.#admission.authorizes
      ? new UnguardedWrite(this.#admission, request)
      : undefined
  }

  /**
   * Compresses the large values of the last command in the writer.
   *
   * @throws `Postponed` - the command is proposed when they have been compressed.
   */
  #compress<R>(encoded: Encoded<R>, compressor: PackingCompressor): void {
    const { writer, start, call } = encoded
    const smaller = compressed(writer.buffer, start, writer.length, compressor, call)
    if (smaller !== undefined) this.#replace(encoded, smaller)
  }

  /** Replaces the last command in the writer by another one. @throws `Postponed` - that is not ready yet. */
  #replace<R>(
    { writer, start, header, writes, call, map, request }: Encoded<R>,
    smaller: BareCommand | PendingCommand,
  ): void {
    const write = (to: Writer, { command, call: marked }: BareCommand): void =>
      encodeUnder(to, marked === call ? header : { ...header, fingerprint: marked.fingerprint }, command)
    if ('ready' in smaller) {
      const go = (late: BareCommand): Promise<R> =>
        this.#log.propose((to) => write(to, late), call, map, this.#observerOf(request))
      throw new PostponedProposal(() => this.#whenReady(smaller, writes, call, go))
    }
    writer.truncate(start)
    write(writer, smaller)
  }

  /** Proposes a command when it is ready. Later writes to the same keys wait for it. */
  #whenReady<R>(
    { bytes, ready }: PendingCommand,
    writes: readonly Write[] | Key,
    call: Call,
    go: (bare: BareCommand) => Promise<R>,
  ): Promise<R> {
    const deadline = <T>(work: Promise<T>): Promise<T> => this.#log.within(work, withGrace(call))
    const keys = typeof writes === 'string' ? [writes] : writes.map(({ key }) => key)
    const arrival = { token: call.options.token, keys, bytes: HELD_CALL_BYTES + bytes }
    return asPromise(() => this.#admission.writeOrder.inOrder(arrival, () => ready, deadline, go))
  }

  #inTurn<R>(admitted: Admitted, bare: Uint8Array, call: Call, map: MapResult<R> | undefined): Promise<R> {
    const { order } = this.#admission
    const again: EncodeUnder = (writer, header) => encodeUnder(writer, header, bare)
    const propose = (held: Admitted): Promise<R> =>
      new GuardedWrite(this.#log, this.#admission, held, again, call, map).propose()
    if (order.isTurnOf(admitted.guard)) return propose(admitted)
    const deadline = (turn: Promise<void>): Promise<void> => this.#log.within(turn, call)
    return order.inTurn(bare.length, deadline, () => propose(this.#admission.recheck(admitted)))
  }

  #headerOf(operation: string, call: Call, actor?: string): Header {
    return headerOf(call, this.#admission.traceOf(operation, call), actor)
  }

  get #valueBytes(): number {
    return this.#log.machine.settings.valueBytes
  }
}

/**
 * Whether a write can be encoded later, because it contains no object of the caller, and is too small to be compressed.
 * A character takes up to three bytes.
 */
function isFixed(write: Write, leastBytes: number): boolean {
  if (write.op !== 'put') return true
  const { value } = write
  return typeof value === 'string' ? 3 * value.length + TEXT_HEAD_BYTES < leastBytes : Object(value) !== value
}

const encodeFirst: Encode = (writer, header, [write], maxBytes) => {
  if (write?.op === 'put') encodePut(writer, header, write.key, write.value, write.ttlMs, maxBytes)
}

/** Encoded size of the type and the length of a string. */
const TEXT_HEAD_BYTES = 8
