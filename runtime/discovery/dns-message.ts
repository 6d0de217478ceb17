/**
 * Encodes DNS queries and decodes their responses (RFC 1035). The resolver of Node.js does not use EDNS (RFC 6891), the
 * extension with which a query allows a UDP response of more than 512 bytes. So dns-resolver.ts sends its own queries,
 * to get long lists of nodes in full.
 *
 * A DNS message consists of these parts, with all numbers in big-endian order:
 *
 * - A header of six 16-bit numbers: an id, flags, and the counts of questions, answers, authority records and
 *   additional records.
 * - The question: a name, a record type (2 bytes) and a class (2 bytes). A response repeats the id and the question.
 * - The records. Each has a name, a type (2 bytes), a class (2), a TTL (4), the length of its data (2), and the data.
 *
 * A name is a series of labels, each preceded by its length, and ends with a zero byte. For example, `db.local` is
 * encoded as 2, "db", 5, "local", 0.
 */
import { SocketAddress } from 'node:net'

/** The numbers of the record types. A holds an IPv4 address, AAAA an IPv6 address, and SRV a host name and a port. */
const TYPES = { A: 1, AAAA: 28, SRV: 33 } as const
export type RecordType = keyof typeof TYPES

export interface DnsRecord {
  /** An IP address, or `target:port` of an SRV record. */
  readonly value: string
  /** For how many seconds the record may be cached. Undefined if unknown. */
  readonly ttl: number | undefined
}

const HEADER_BYTES = 12
/** The largest response that a query allows: it holds about 250 A records. */
const RESPONSE_BYTES = 4096
/** The class of ordinary records. */
const INTERNET = 1
/** The type of the additional record with which a query announces EDNS. */
const OPT = 41
// Bits in the flags of the header.
const IS_RESPONSE = 0x8000
const IS_TRUNCATED = 0x0200
const WANTS_RECURSION = 0x0100
/** The bits of the flags that hold the result. It is 0 for success, and otherwise an error such as `NO_SUCH_NAME`. */
const CODE = 0x000f
const NO_SUCH_NAME = 3
/** In a name, a length byte of this value or more begins a pointer instead of a label. See `nameAt`. */
const POINTER = 0xc0
/** Limits how many labels and pointers are read for one name, because the pointers in a damaged message may loop. */
const MAX_STEPS = 256

/** Encodes each value as two bytes. */
const u16 = (...values: readonly number[]): number[] => values.flatMap((value) => [value >> 8, value & 0xff])

/**
 * Builds a query for the records of one name and type. Returns undefined for a name that is invalid, or that has
 * characters which would need escapes or Punycode.
 */
export function encodeQuery(id: number, name: string, type: RecordType): Buffer | undefined {
  const labels = name.replace(/\.$/, '').split('.')
  if (!labels.every((label) => /^[\w-]{1,63}$/.test(label))) return undefined
  // One question, no answers, no authority records, and one additional record, which is `edns`.
  const header = u16(id, WANTS_RECURSION, 1, 0, 0, 1)
  const encodedName = [...labels, ''].flatMap((label) => [label.length, ...Buffer.from(label)])
  // An OPT record has an empty name, and gives the allowed size of the response in place of a class. Its TTL and the
  // length of its data are 0 here.
  const edns = [0, ...u16(OPT, RESPONSE_BYTES, 0, 0, 0)]
  return Buffer.from([...header, ...encodedName, ...u16(TYPES[type], INTERNET), ...edns])
}

/**
 * Returns the records of the type that `query` asked for, or an empty list if the name does not exist. Returns
 * undefined if the server reports another error, or if the response is truncated, is damaged or belongs to another
 * query.
 */
export function decodeResponse(query: Buffer, response: Buffer): DnsRecord[] | undefined {
  try {
    const flags = response.readUInt16BE(2)
    const isWhole = (flags & (IS_RESPONSE | IS_TRUNCATED)) === IS_RESPONSE
    if (!isWhole || questionIn(query) !== questionIn(response)) return undefined
    if ((flags & CODE) === NO_SUCH_NAME) return []
    return (flags & CODE) === 0 ? recordsIn(response) : undefined
  } catch {
    // A read went past the end of the response, or a name in it has no end.
    return undefined
  }
}

/**
 * Returns a string that is the same for a query and its response. It consists of the id, the number of questions, and
 * the name, type and class of the first question.
 */
function questionIn(message: Buffer): string {
  const { name, end } = nameAt(message, HEADER_BYTES)
  return [
    message.readUInt16BE(0),
    message.readUInt16BE(4),
    name.toLowerCase(),
    message.readUInt32BE(end),
  ].join()
}

/** Reads the answers, which follow the question. Their count is at byte 6 of the header. */
function recordsIn(response: Buffer): DnsRecord[] {
  const question = nameAt(response, HEADER_BYTES)
  const type = response.readUInt16BE(question.end)
  const records: DnsRecord[] = []
  let at = question.end + 4
  for (let left = response.readUInt16BE(6); left > 0; left--) {
    // The name is followed by type (2 bytes), class (2), TTL (4), length (2) and data.
    const { end } = nameAt(response, at)
    at = end + 10 + response.readUInt16BE(end + 8)
    // Skip records of other types, such as an alias (CNAME). The records of the alias's target follow it.
    if (response.readUInt16BE(end) !== type) continue
    records.push({
      value: valueAt(response.subarray(0, at), end + 10, type),
      ttl: response.readUInt32BE(end + 4),
    })
  }
  return records
}

/**
 * Turns the data of a record, which begins at `at`, into text. The data of an SRV record is a priority, a weight and a
 * port of 2 bytes each, followed by the target's name.
 */
function valueAt(message: Buffer, at: number, type: number): string {
  if (type === TYPES.SRV) return `${nameAt(message, at + 6).name}:${message.readUInt16BE(at + 4)}`
  if (type === TYPES.A) return Array.from({ length: 4 }, (_, n) => message.readUInt8(at + n)).join('.')
  const groups = Array.from({ length: 8 }, (_, n) => message.readUInt16BE(at + 2 * n).toString(16))
  // `SocketAddress` shortens the address to its usual form, such as `::1` for `0:0:0:0:0:0:0:1`.
  return new SocketAddress({ address: groups.join(':'), family: 'ipv6' }).address
}

/**
 * Reads the name that begins at `start`. To save space, a name may end with a pointer of 2 bytes, whose lower 14 bits
 * say where in the message the rest of the name is.
 *
 * The returned `end` is where the field after the name begins: after the zero byte, or after the first pointer if the
 * name has one.
 */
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
