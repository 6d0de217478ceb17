/**
 * The frames of pushed pages. Streams that are caught up push the same records one after another, so the last frame serves
 * all of them whose requests have its id. For another id, the encoded records are copied behind a new beginning.
 */
import { Writer } from '../../core/codec/bytes.ts'
import { MessageEncoder } from '../protocol/encoder.ts'
import { type EncodedValue, KIND, writeMessage } from '../protocol/frames.ts'

const NO_HEAD = new MessageEncoder().value(null)
const writer = new Writer()

/** Small, because a page is pushed only if it fits into a credit. */
let last:
  | { readonly id: number; readonly records: readonly EncodedValue[]; readonly frame: Uint8Array }
  | undefined

/** @param id of the request `next`. */
export function pageFrame(id: number, records: readonly EncodedValue[]): Uint8Array {
  if (last?.id === id && areSame(last.records, records)) return last.frame
  writeMessage(writer, { kind: KIND.page, id, head: NO_HEAD, values: records }, Infinity)
  last = { id, records, frame: writer.take() }
  return last.frame
}

function areSame(some: readonly EncodedValue[], others: readonly EncodedValue[]): boolean {
  if (some.length !== others.length) return false
  for (let at = 0; at < some.length; at++) if (some[at] !== others[at]) return false
  return true
}
