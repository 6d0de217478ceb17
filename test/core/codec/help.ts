// Helpers for encoded bytes.

import { Reader, Writer } from '../../../core/codec/bytes.ts'
import {
  Encoded,
  encodeValue,
  findField,
  openField,
  readStored,
  type Stored,
} from '../../../core/codec/index.ts'

export function encode(value: unknown, maxBytes?: number): Buffer {
  const writer = new Writer(256)
  encodeValue(writer, value, maxBytes)
  return Buffer.from(writer.take())
}

/** Like `encode`, but a `Buffer` gets its own tag. */
export function encodeKeepingBuffers(value: unknown): Buffer {
  const writer = new Writer(256)
  writer.keepsBuffers = true
  encodeValue(writer, value)
  return Buffer.from(writer.take())
}

export function store(value: unknown): Stored {
  return readStored(new Reader(encode(value)))
}

/** Whether a strict reader refuses the envelope, as earlier versions do. */
export function isIrregular(bytes: Buffer): boolean {
  const field = findField(new Encoded(bytes, 0, bytes.length), [], true)
  return field === undefined || openField(field, true) === undefined
}

/** Bytes written in hex; spaces are ignored. */
export function hex(text: string): Buffer {
  return Buffer.from(text.replaceAll(/\s/g, ''), 'hex')
}
