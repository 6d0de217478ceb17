// An envelope is a Uint8Array: marker, length of the key's id (1 byte), that id, nonce, ciphertext, tag.
import { createCipheriv, createDecipheriv, type KeyObject, randomBytes } from 'node:crypto'
import { isUint8Array } from 'node:util/types'
import { ConcordError, quote } from 'concord-kv/plugin'
import { decode, encode } from './encoding.ts'

/** Long enough that no value from before the plugin starts with it by chance. The 1 is the version of the format. */
const MARKER = Buffer.from('\0\xffconcord-aes-gcm-1', 'latin1')
const NONCE_BYTES = 12
const TAG_BYTES = 16

/** The id of the key that a stored value is encrypted with; undefined for plaintext. */
export function keyIdOf(stored: unknown): string | undefined {
  if (!isUint8Array(stored) || !MARKER.equals(stored.subarray(0, MARKER.length))) return undefined
  const from = MARKER.length + 1
  return String.fromCharCode(...stored.subarray(from, from + (stored[MARKER.length] ?? 0)))
}

const headerOf = (id: string) => Buffer.concat([MARKER, Buffer.of(id.length), Buffer.from(id, 'latin1')])

/** `name` is the key in the store. It is authenticated, so an envelope cannot be moved to another one. */
export function encrypt(name: string, value: unknown, id: string, secret: KeyObject): Uint8Array {
  const header = headerOf(id)
  const nonce = randomBytes(NONCE_BYTES)
  const cipher = createCipheriv('aes-256-gcm', secret, nonce)
  cipher.setAAD(Buffer.concat([header, Buffer.from(name)]))
  const ciphertext = cipher.update(encode(value))
  return new Uint8Array(Buffer.concat([header, nonce, ciphertext, cipher.final(), cipher.getAuthTag()]))
}

/** Throws `PLUGIN_FAILED` with `details.keyId` if the secret is missing, or does not fit. */
export function decrypt(
  name: string,
  envelope: Uint8Array,
  id: string,
  secret: KeyObject | undefined,
): unknown {
  const failure = (why: string) =>
    new ConcordError('PLUGIN_FAILED', `cannot decrypt ${quote(name)} with the key ${quote(id)}: ${why}`, {
      details: { key: name, keyId: id },
    })
  if (secret === undefined) throw failure('plugins.encryption.keys of this node has no key with that id')
  const header = headerOf(id)
  const rest = envelope.subarray(header.length)
  let body: Buffer
  try {
    const nonce = rest.subarray(0, NONCE_BYTES)
    const decipher = createDecipheriv('aes-256-gcm', secret, nonce, { authTagLength: TAG_BYTES })
    decipher.setAAD(Buffer.concat([header, Buffer.from(name)])).setAuthTag(rest.subarray(-TAG_BYTES))
    body = Buffer.concat([decipher.update(rest.subarray(NONCE_BYTES, -TAG_BYTES)), decipher.final()])
  } catch {
    throw failure('the secret is wrong, or the stored value was altered or belongs to another key')
  }
  return decode(body)
}
