/** Encodes DNS queries with EDNS (RFC 1035, RFC 6891), and decodes their responses. */
import { SocketAddress } from 'node:net'

const TYPES = { A: 1, AAAA: 28, SRV: 33 } as const
export type RecordType = keyof typeof TYPES

export interface DnsRecord {
  /** An IP address, or `target:port` of an SRV record. */
  readonly value: string
  /** In seconds; undefined if unknown. */
  readonly ttl: number | undefined
}

const HEADER_BYTES = 12
/** The largest response that a query allows: it holds about 250 A records. */
const RESPONSE_BYTES = 4096
const INTERNET = 1
const OPT = 41
const IS_RESPONSE = 0x8000
const IS_TRUNCATED = 0x0200
const WANTS_RECURSION = 0x0100
const CODE = 0x000f
const NO_SUCH_NAME = 3
const POINTER = 0xc0
/** Bounds the labels and pointers of one name, which may form a loop. */
const MAX_STEPS = 256

const u16 = (...values: readonly number[]): number[] => values.flatMap((value) => [value >> 8, value & 0xff])

/** Undefined for a name that is invalid, or needs escapes or Punycode. */
export function encodeQuery(id: number, name: string, type: RecordType): Buffer | undefined {
  const labels = name.replace(/\.$/, '').split('.')
  if (!labels.every((label) => /^[\w-]{1,63}$/.test(label))) return undefined
  const header = u16(id, WANTS_RECURSION, 1, 0, 0, 1)
  const encodedName = [...labels, ''].flatMap((label) => [label.length, ...Buffer.from(label)])
  const edns = [0, ...u16(OPT, RESPONSE_BYTES, 0, 0, 0)]
  return Buffer.from([...header, ...encodedName, ...u16(TYPES[type], INTERNET), ...edns])
}

/** The records of the type that was asked for. Undefined for a failure, and for a truncated, damaged or unrelated response. */
export function decodeResponse(query: Buffer, response: Buffer): DnsRecord[] | undefined {
  try {
    const flags = response.readUInt16BE(2)
    const isWhole = (flags & (IS_RESPONSE | IS_TRUNCATED)) === IS_RESPONSE
    if (!isWhole || questionIn(query) !== questionIn(response)) return undefined
    if ((flags & CODE) === NO_SUCH_NAME) return []
    return (flags & CODE) === 0 ? recordsIn(response) : undefined
  } catch {
    return undefined
  }
}

/** The id, the number of questions, and the first one's name, type and class, in a form that can be compared. */
function questionIn(message: Buffer): string {
  const { name, end } = nameAt(message, HEADER_BYTES)
  return [
    message.readUInt16BE(0),
    message.readUInt16BE(4),
    name.toLowerCase(),
    message.readUInt32BE(end),
  ].join()
}

function recordsIn(response: Buffer): DnsRecord[] {
  const question = nameAt(response, HEADER_BYTES)
  const type = response.readUInt16BE(question.end)
  const records: DnsRecord[] = []
  let at = question.end + 4
  for (let left = response.readUInt16BE(6); left > 0; left--) {
    // The name is followed by type (2 bytes), class (2), TTL (4), length (2) and data.
    const { end } = nameAt(response, at)
    at = end + 10 + response.readUInt16BE(end + 8)
    // Skip aliases: the records of their targets follow.
    if (response.readUInt16BE(end) !== type) continue
    records.push({
      value: valueAt(response.subarray(0, at), end + 10, type),
      ttl: response.readUInt32BE(end + 4),
    })
  }
  return records
}

function valueAt(message: Buffer, at: number, type: number): string {
  if (type === TYPES.SRV) return `${nameAt(message, at + 6).name}:${message.readUInt16BE(at + 4)}`
  if (type === TYPES.A) return Array.from({ length: 4 }, (_, n) => message.readUInt8(at + n)).join('.')
  const groups = Array.from({ length: 8 }, (_, n) => message.readUInt16BE(at + 2 * n).toString(16))
  return new SocketAddress({ address: groups.join(':'), family: 'ipv6' }).address
}

function nameAt(message: Buffer, start: number): { readonly name: string; readonly end: number } {
  const labels: string[] = []
  let end: number | undefined
  for (let at = start, steps = 0; steps < MAX_STEPS; steps++) {
    const length = message.readUInt8(at)
    if (length === 0) return { name: labels.join('.'), end: end ?? at + 1 }
    if (length >= POINTER) {
      end ??= at + 2
      at = message.readUInt16BE(at) - (POINTER << 8)
    } else {
      labels.push(message.toString('latin1', at + 1, at + 1 + length))
      at += 1 + length
    }
  }
  throw new RangeError(`expected a name of at most ${MAX_STEPS} labels, found more`)
}
