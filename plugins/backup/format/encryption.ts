/**
 * Encryption of backups: AES-256-GCM, block by block, with a key derived from the configured secret for this file
 * only. Each block is bound to its number and to the header of the file, so that no block can be moved, left out or
 * used in another file.
 */
import { createCipheriv, createDecipheriv, createHash, createHmac, hkdfSync } from 'node:crypto'
import { type Header, damaged } from './header.ts'

const TAG_BYTES = 16
const NONCE_BYTES = 12

/** Identifies a secret without revealing it. */
export const keyIdOf = (secret: string | Buffer): string =>
  createHmac('sha256', secret).update('concord backup key id').digest('hex').slice(0, 16)

export class FileCipher {
  readonly #key: Buffer
  /** Hash of the header, which is authenticated with each block. */
  #headerHash = Buffer.alloc(0)

  constructor(secret: string | Buffer, salt: string) {
    this.#key = Buffer.from(hkdfSync('sha256', secret, Buffer.from(salt, 'hex'), 'concord backup', 32))
  }

  /** The `mac` of the header: proves that the header is unchanged without reading the rest of the file. */
  macOf(header: Header): string {
    return createHmac('sha256', this.#key).update(JSON.stringify(header)).digest('hex')
  }

  bind(line: Uint8Array): void {
    this.#headerHash = createHash('sha256').update(line).digest()
  }

  encrypt(block: Uint8Array, at: number, isLast: boolean): Buffer {
    const cipher = createCipheriv('aes-256-gcm', this.#key, nonceOf(at))
    cipher.setAAD(this.#additionalData(isLast))
    return Buffer.concat([cipher.update(block), cipher.final(), cipher.getAuthTag()])
  }

  /** @throws `CORRUPTED` */
  decrypt(block: Uint8Array, at: number, isLast: boolean): Buffer {
    if (block.length < TAG_BYTES) throw damaged(`block ${at} is too short`)
    const decipher = createDecipheriv('aes-256-gcm', this.#key, nonceOf(at))
    decipher.setAAD(this.#additionalData(isLast))
    decipher.setAuthTag(block.subarray(-TAG_BYTES))
    try {
      return Buffer.concat([decipher.update(block.subarray(0, -TAG_BYTES)), decipher.final()])
    } catch {
      throw damaged(`block ${at} was changed`)
    }
  }

  #additionalData(isLast: boolean): Buffer {
    return Buffer.concat([this.#headerHash, Buffer.from([isLast ? 1 : 0])])
  }
}

/** The key is used for a single file, so the number of the block is a sufficient nonce. */
function nonceOf(at: number): Buffer {
  const nonce = Buffer.alloc(NONCE_BYTES)
  nonce.writeUInt32BE(at, NONCE_BYTES - 4)
  return nonce
}
