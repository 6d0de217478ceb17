/**
 * SHA-256 and HMAC-SHA256 of short texts. `crypto.hash` takes a fifth of the time of an `Hmac` object, so HMAC is
 * computed with two calls of it (RFC 2104).
 */
import crypto from 'node:crypto'

/** Block size of SHA-256, in bytes. */
const BLOCK = 64

/** Computes digests of 64 hexadecimal digits: HMAC if it was created with a secret, else plain SHA-256. */
export class Digest {
  /**
   * Id of the key in log entries: eight hexadecimal digits that are derived from the secret but do not reveal it.
   * Undefined without a secret.
   */
  readonly keyId: string | undefined
  readonly #outer: Buffer | undefined
  #inner: Buffer | undefined

  constructor(secret?: string) {
    if (secret === undefined) return
    const bytes = Buffer.from(secret, 'utf8')
    const key = Buffer.alloc(BLOCK)
    ;(bytes.length > BLOCK ? crypto.hash('sha256', bytes, 'buffer') : bytes).copy(key)
    this.#outer = Buffer.concat([key.map((byte) => byte ^ 0x5c), Buffer.alloc(32)])
    this.#inner = Buffer.concat([key.map((byte) => byte ^ 0x36), Buffer.alloc(4096)])
    this.keyId = this.of('concord audit key').slice(0, 8)
  }

  of(text: string | Uint8Array): string {
    if (this.#outer === undefined) return crypto.hash('sha256', text)
    const inner = this.#bufferFor(text.length * (typeof text === 'string' ? 3 : 1))
    const length =
      typeof text === 'string' ? inner.write(text, BLOCK, 'utf8') : (inner.set(text, BLOCK), text.length)
    crypto.hash('sha256', inner.subarray(0, BLOCK + length), 'buffer').copy(this.#outer, BLOCK)
    return crypto.hash('sha256', this.#outer)
  }

  #bufferFor(bytes: number): Buffer {
    const inner = this.#inner!
    if (inner.length - BLOCK >= bytes) return inner
    const larger = Buffer.alloc(BLOCK + 2 * bytes)
    inner.copy(larger, 0, 0, BLOCK)
    return (this.#inner = larger)
  }
}
