/**
 * Has a plugin compress the large values of an encoded command, synchronously or asynchronously.
 */
import type { Call } from '../call-options.ts'
import { type Packed, valueBody } from '../../codec/index.ts'
import type { PackingCompressor } from '../../hooks/compressor.ts'
import { bareCommand, callOf, largeValuesIn, withValues } from '../../machine/index.ts'

/** A command without its header, and the call whose header it gets. */
export interface BareCommand {
  readonly command: Uint8Array
  readonly call: Call
}

/** A command whose values are being compressed. */
export interface PendingCommand {
  /** Memory that it uses until then. */
  readonly bytes: number
  /** Never rejects. */
  readonly ready: Promise<BareCommand>
}

/**
 * Compresses the command at `buffer[from .. to)`. The buffer may be reused as soon as this returns. Undefined: nothing
 * is compressed.
 */
export function compressed(
  buffer: Uint8Array,
  from: number,
  to: number,
  compressor: PackingCompressor,
  call: Call,
): BareCommand | PendingCommand | undefined {
  const { leastBytes } = compressor
  if (to - from < leastBytes || largeValuesIn(buffer, from, to, leastBytes).length === 0) return undefined
  const command = bareCommand(buffer.subarray(from, to))
  const values = largeValuesIn(command, 0, command.length, leastBytes)
  const bodies = values.map(({ buffer: bytes, from: start, to: end }) =>
    valueBody(bytes.subarray(start, end)),
  )
  const isLarge = ({ length }: Uint8Array): boolean => length >= leastBytes
  const callBytes = bodies.filter(isLarge).reduce((sum, { length }) => sum + length, 0)
  const packed = bodies.map((body) => (isLarge(body) ? compressor.pack(body, callBytes) : undefined))
  const marked = markedBy(command, call)
  const replaced = (smaller: readonly (Packed | undefined)[]): BareCommand => {
    if (call.record !== undefined) call.record.compressed = smaller.some((one) => one !== undefined)
    return { command: withValues(command, values, smaller), call: marked }
  }
  if (packed.some((one) => one instanceof Promise)) {
    return { bytes: command.length, ready: Promise.all(packed.map(async (one) => one)).then(replaced) }
  }
  const now = packed as (Packed | undefined)[]
  return now.some((one) => one !== undefined) ? replaced(now) : undefined
}

/**
 * Takes the fingerprint from the uncompressed command: a retry may be compressed differently, or not at all on
 * another node.
 */
function markedBy(command: Uint8Array, call: Call): Call {
  if (call.requestId === undefined || call.fingerprint !== undefined) return call
  return { ...call, fingerprint: callOf(command) }
}
