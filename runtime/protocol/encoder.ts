/** Encodes the values that one side of a connection sends, in the formats that the other side has announced. */
import { Writer } from '../../core/codec/bytes.ts'
import { Packed, encodeValue, openStored, uncompressed } from '../../core/codec/index.ts'
import { EncodedValue, writeRecord } from './frames.ts'

/** What the other side can decode, by its hello. */
export interface Formats {
  /** It can tell a `Buffer` from another `Uint8Array`. */
  readonly keepsBuffers: boolean
  /** Largest record that it accepts, in bytes; undefined: it accepts records only within the limits of a value. */
  readonly recordBytes: number | undefined
}

export class MessageEncoder {
  /** Until the hello has arrived, what every version can decode. */
  formats: Formats = { keepsBuffers: false, recordBytes: undefined }
  readonly #writer = new Writer()

  /** A value of the store, decoded or as it is stored. @throws `INVALID_VALUE`, `VALUE_TOO_LARGE` */
  readonly value = (value: unknown): EncodedValue => {
    if (value instanceof EncodedValue) return value
    if (value instanceof Packed)
      return this.formats.keepsBuffers ? new EncodedValue(uncompressed(value)) : this.value(openStored(value))
    const writer = this.#freeWriter()
    encodeValue(writer, value)
    return new EncodedValue(writer.take())
  }

  /**
   * The input or a result of a plugin's operation, which may contain values of the store.
   *
   * @throws `INVALID_VALUE`, `VALUE_TOO_LARGE`
   */
  readonly record = (record: unknown): EncodedValue => {
    const { recordBytes } = this.formats
    if (
      recordBytes === undefined ||
      typeof record !== 'object' ||
      record === null ||
      record instanceof EncodedValue ||
      record instanceof Packed
    )
      return this.value(record)
    const writer = this.#freeWriter()
    writeRecord(writer, record, recordBytes)
    return new EncodedValue(writer.take())
  }

  #freeWriter(): Writer {
    // A getter of a value may make a call of its own in the middle of that value.
    const writer = this.#writer.busy ? new Writer(256) : this.#writer
    writer.keepsBuffers = this.formats.keepsBuffers
    return writer
  }
}
