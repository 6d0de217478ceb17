/**
 * The values of a request, encoded when the call is made: the request may be sent much later, and more than once, while the
 * caller changes its objects. The connection is not known yet, so they have the newest formats. A connection to a node that
 * lacks one of these encodes the value again.
 */
import { Writer } from '../../core/codec/bytes.ts'
import { decodeRecord, decodeValue, encodeValue } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Formats } from '../protocol/encoder.ts'
import { EncodedValue, RECORD_BYTES, writeRecord } from '../protocol/frames.ts'

class RequestValue extends EncodedValue {
  readonly isRecord: boolean
  readonly hasBuffer: boolean

  constructor(bytes: Uint8Array, isRecord: boolean, hasBuffer: boolean) {
    super(bytes)
    this.isRecord = isRecord
    this.hasBuffer = hasBuffer
  }
}

/** The value that `RequestValues.encode` was given, as a copy. */
export function openRequestValue(value: unknown): unknown {
  if (!(value instanceof RequestValue)) return value
  return value.isRecord ? decodeRecord(value.bytes.subarray(1)) : decodeValue(value.bytes)
}

/** The value itself if the node can decode it, otherwise one that the connection has to encode. */
export function forFormats(value: unknown, { keepsBuffers, recordBytes = 0 }: Formats): unknown {
  if (!(value instanceof RequestValue)) return value
  const isKnown = (keepsBuffers || !value.hasBuffer) && (!value.isRecord || value.bytes.length <= recordBytes)
  return isKnown ? value : openRequestValue(value)
}

const needsEncoding = (value: unknown): value is object =>
  typeof value === 'object' && value !== null && !(value instanceof RequestValue)

/** Encodes the values of one client's requests, and bounds their memory. */
export class RequestValues {
  readonly #writer = new Writer()
  #heldBytes = 0

  /**
   * Primitives cannot change: they are returned as they are, like values that are encoded already.
   *
   * @param isRecord it is the input of a plugin's operation.
   * @throws `INVALID_VALUE`, `VALUE_TOO_LARGE`
   */
  encode(value: unknown, isRecord = false): unknown {
    if (!needsEncoding(value)) return value
    // A getter of a value may make a call of its own in the middle of that value.
    const writer = this.#writer.busy ? new Writer(256) : this.#writer
    writer.keepsBuffers = true
    writer.metBuffer = false
    if (isRecord) writeRecord(writer, value, RECORD_BYTES)
    else encodeValue(writer, value)
    return new RequestValue(writer.take(), isRecord, writer.metBuffer)
  }

  /** Like `encode`. Returns the list itself if that changes none of them. */
  encodeAll(values: readonly unknown[], isRecord = false): readonly unknown[] {
    return values.some(needsEncoding) ? values.map((value) => this.encode(value, isRecord)) : values
  }

  /**
   * Counts the values of a request until it has settled.
   *
   * @throws `OVERLOADED` - earlier requests hold more than `limitBytes`; `send` was not called.
   */
  holdDuring<R>(values: readonly unknown[], limitBytes: number, send: () => Promise<R>): Promise<R> {
    let bytes = 0
    for (const value of values) if (value instanceof RequestValue) bytes += value.bytes.length
    if (bytes === 0) return send()
    if (this.#heldBytes > limitBytes)
      throw new ConcordError('OVERLOADED', 'too many requests wait for the connection; slow down')
    const sent = send()
    this.#heldBytes += bytes
    const release = (): void => void (this.#heldBytes -= bytes)
    sent.then(release, release)
    return sent
  }
}
