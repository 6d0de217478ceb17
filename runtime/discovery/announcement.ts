/**
 * A node's multicast announcement, as bytes: magic, version, name of the cluster, incarnation and address, a
 * rising number, and an HMAC-SHA256 over all of it, with a key derived from `cluster.secret`. The HMAC reveals
 * unauthorized senders, and other clusters in the same group; a replayed announcement only adds an address to
 * contact for a while.
 *
 *   CNCDHERE | version u8 | texts: cluster, incarnation, address | number varint | mac, 32 bytes
 */
import { createHmac, hkdfSync, timingSafeEqual } from 'node:crypto'

import { MalformedError, Reader, Writer } from '../../core/codec/bytes.ts'
import { isAddress } from '../../engine/helpers/address.ts'

const MAGIC = Buffer.from('CNCDHERE', 'latin1')
const VERSION = 1
const MAC_BYTES = 32
const SALT = 'concord-kv discovery 1'

/** Fits into a datagram that no network fragments. */
export const ANNOUNCEMENT_BYTES = 1200

export interface Announcement {
  readonly cluster: string
  readonly incarnation: string
  readonly address: string
  readonly number: number
}

/** Without a secret: a key that any host can derive. It still tells clusters apart. */
export function announcementKey(secret: string | undefined, cluster: string): Buffer {
  return Buffer.from(hkdfSync('sha256', secret ?? '', SALT, cluster, MAC_BYTES))
}

export function writeAnnouncement(announcement: Announcement, key: Buffer): Buffer {
  const writer = new Writer(ANNOUNCEMENT_BYTES)
  writer.bytes(MAGIC)
  writer.u8(VERSION)
  writer.utf8(announcement.cluster)
  writer.utf8(announcement.incarnation)
  writer.utf8(announcement.address)
  writer.varint(announcement.number)
  const body = writer.take()
  return Buffer.concat([body, macOf(body, key)])
}

/** Undefined for datagrams of other clusters, and for forged or malformed ones. Most are refused cheaply. */
export function readAnnouncement(
  datagram: Uint8Array,
  cluster: string,
  key: Buffer,
): Announcement | undefined {
  const bytes = Buffer.from(datagram.buffer, datagram.byteOffset, datagram.byteLength)
  const end = bytes.length - MAC_BYTES
  if (
    bytes.length > ANNOUNCEMENT_BYTES ||
    end <= MAGIC.length ||
    !bytes.subarray(0, MAGIC.length).equals(MAGIC)
  ) {
    return undefined
  }
  try {
    const reader = new Reader(bytes, MAGIC.length, end)
    if (reader.u8() !== VERSION || reader.utf8() !== cluster) return undefined
    if (!timingSafeEqual(macOf(bytes.subarray(0, end), key), bytes.subarray(end))) return undefined
    const announcement = {
      cluster,
      incarnation: reader.utf8(),
      address: reader.utf8(),
      number: reader.varint(),
    }
    reader.finish()
    return isAddress(announcement.address) ? announcement : undefined
  } catch (error) {
    if (error instanceof MalformedError) return undefined
    throw error
  }
}

const macOf = (body: Uint8Array, key: Buffer): Buffer => createHmac('sha256', key).update(body).digest()
