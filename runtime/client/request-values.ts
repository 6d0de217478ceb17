/**
 * Protects a client's requests from later changes to the caller's objects. After `db.put('k', user)`, the request may
 * wait for a connection, or be sent again after a failure. If the caller changes `user` meanwhile, the node must still
 * get the original. So objects are encoded to bytes as soon as the call is made. Each client has one `RequestValues`
 * for this, which also limits the memory that those bytes take.
 *
 * At the time of the call, it is not known which node will get the request, so values are encoded in the newest
 * formats. A node may lack two of these:
 * - the format that tells a `Buffer` from another `Uint8Array`
 * - the "record", a container for the input of a plugin's operation, which may be larger and deeper than a stored value
 *
 * The connection therefore passes each value through `forFormats`, and encodes it again if its node could not read it.
 */
import { Writer } from '../../core/codec/bytes.ts'
import { decodeRecord, decodeValue, encodeValue } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Formats } from '../protocol/encoder.ts'
import { EncodedValue, RECORD_BYTES, writeRecord } from '../protocol/frames.ts'

/** An encoded value, with flags that say which of the two formats it uses. */
class RequestValue extends EncodedValue {
  readonly isRecord: boolean
  readonly hasBuffer: boolean

  constructor(bytes: Uint8Array, isRecord: boolean, hasBuffer: boolean) {
    super(bytes)
    this.isRecord = isRecord
    this.hasBuffer = hasBuffer
  }
}

/** Decodes a result of `RequestValues.encode` into a copy of the original. Returns any other value as it is. */
export function openRequestValue(value: unknown): unknown {
  if (!(value instanceof RequestValue)) return value
  return value.isRecord ? decodeRecord(value.bytes.subarray(1)) : decodeValue(value.bytes)
}

/**
 * Prepares a value for a node that supports the given formats. If that node can read the encoded bytes, the value is
 * returned as it is. Otherwise it is decoded, so that the connection can encode it again for that node.
 */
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
   * Encodes an object. A primitive cannot change, so it is returned as it is. So is a value that is encoded already.
   *
   * @param isRecord whether the value is the input of a plugin's operation.
   * @throws `INVALID_VALUE`, `VALUE_TOO_LARGE`
   */
  encode(value: unknown, isRecord = false): unknown {
    if (!needsEncoding(value)) return value
    // Encoding runs the object's getters, and a getter may call the store. That nested call needs its own writer.
    const writer = this.#writer.busy ? new Writer(256) : this.#writer
    writer.keepsBuffers = true
    writer.metBuffer = false
    if (isRecord) writeRecord(writer, value, RECORD_BYTES)
    else encodeValue(writer, value)
    return new RequestValue(writer.take(), isRecord, writer.metBuffer)
  }

  /** Applies `encode` to each value. Returns the same array if no value needs encoding. */
  encodeAll(values: readonly unknown[], isRecord = false): readonly unknown[] {
    return values.some(needsEncoding) ? values.map((value) => this.encode(value, isRecord)) : values
  }

  /**
   * Calls `send`, and counts the encoded bytes in `values` as held until its promise has settled. The limit is checked
   * before these bytes are added, so one request can exceed it.
   *
   * @throws `OVERLOADED` - `values` has encoded bytes, and earlier requests hold more than `limitBytes`. In that case
   * `send` is not called.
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
