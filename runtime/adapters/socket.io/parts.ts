/**
 * Splits an envelope that is too large for one message of the store, and joins it again. The bytes of all parts together are a
 * line of JSON with the marker and the lengths, then the envelope's JSON, then its buffers.
 */
import { systemPorts } from '../../system/system-ports.ts'
import type { Envelope } from './protocol.ts'

/** The largest event or answer. */
export const MAX_MESSAGE_BYTES = 32 * 1024 * 1024
/** Bound of the incomplete messages of all senders on one channel. */
const MAX_HELD_BYTES = 8 * MAX_MESSAGE_BYTES
/** A sender whose next part takes longer has died. */
const PART_TIMEOUT_MS = 15_000

/** A whole envelope, or one of its parts. */
export type Published = Envelope & {
  readonly part?: { readonly index: number; readonly isLast: boolean; readonly bytes: Uint8Array }
}

// COMPAT(wire, 37fcb066): such a server decodes every envelope, and ignores this message.
const IGNORED = { json: '{"type":"part","nsp":""}', marker: '', buffers: [] }

export function split({ from, number, json, marker, buffers }: Envelope, partBytes: number): Published[] {
  const pieces = [Buffer.from(json), ...buffers]
  const head = `${JSON.stringify([marker, pieces.map(({ length }) => length)])}\n`
  const all = Buffer.concat([Buffer.from(head), ...pieces])
  const count = Math.ceil(all.length / partBytes)
  return Array.from({ length: count }, (_, index) => {
    const bytes = all.subarray(index * partBytes, (index + 1) * partBytes)
    return { ...IGNORED, from, number, part: { index, isLast: index === count - 1, bytes } }
  })
}

function join(from: string, number: number, parts: readonly Uint8Array[]): Envelope {
  const all = Buffer.concat(parts)
  let at = all.indexOf('\n') + 1
  const [marker, lengths] = JSON.parse(all.toString('utf8', 0, at)) as [string, number[]]
  const [json, ...buffers] = lengths.map((length) => all.subarray(at, (at += length)))
  return { from, number, marker, json: json!.toString(), buffers }
}

interface Incomplete {
  readonly number: number
  readonly parts: Uint8Array[]
  bytes: number
  lastMs: number
}

/** Joins the parts on one channel. A sender publishes nothing between the parts of a message. */
export class PartJoiner {
  /** By sender. */
  readonly #incomplete = new Map<string, Incomplete>()
  #bytes = 0

  /** Undefined if more parts follow, and `lost` for the last part of a message that lacks an earlier one. */
  add(published: Published): Envelope | 'lost' | undefined {
    const { from, number, part } = published
    const earlier = this.#take(from)
    if (part === undefined) return published
    const message = part.index === 0 ? { number, parts: [], bytes: 0, lastMs: 0 } : earlier
    if (message?.number !== number || message.parts.length !== part.index)
      return part.isLast ? 'lost' : undefined
    message.parts.push(part.bytes)
    if (part.isLast) return join(from, number, message.parts)
    message.bytes += part.bytes.length
    message.lastMs = systemPorts.clock.monotonicMs()
    if (this.#bytes + message.bytes <= MAX_HELD_BYTES) {
      this.#incomplete.set(from, message)
      this.#bytes += message.bytes
    }
    return undefined
  }

  /**
   * Frees the parts of senders that have died.
   * @param caughtUpMs all that was published before this time has been added, so an outage of the receiver frees nothing.
   */
  expire(caughtUpMs: number): void {
    for (const [from, { lastMs }] of this.#incomplete)
      if (caughtUpMs - lastMs > PART_TIMEOUT_MS) this.#take(from)
  }

  #take(from: string): Incomplete | undefined {
    const message = this.#incomplete.get(from)
    if (this.#incomplete.delete(from)) this.#bytes -= message!.bytes
    return message
  }
}
