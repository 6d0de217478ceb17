/**
 * Keeps the visitors' secrets out of the store, whose log and history hold every message long after it was read.
 *
 * The answer to `fetchSockets` has cookies and tokens. So the asker makes a key pair for each request, and sends the
 * public key with it. Each server encrypts ("seals") its answer to that key. The private key stays in the asker's
 * memory, and is dropped with the request. The `socket.data` of a saved session is sealed with the session's private id.
 *
 * This protects against those who read the store. Whoever may also publish can send a request with a key of their own.
 */
import { type ECDH, createCipheriv, createDecipheriv, createECDH, createHash, randomBytes } from 'node:crypto'
import { decode, encode } from './encoding.ts'
import type { Answer, SealedAnswer } from './protocol.ts'

/** The marker, the JSON and the buffers of an encoded value. Each part consists of a nonce, a ciphertext and a tag. */
export type Sealed = readonly Uint8Array[]

const CIPHER = 'aes-256-gcm'
const NONCE_BYTES = 12
const TAG_BYTES = 16

/** `secret` must be random, because a single hash does not slow guessing down. */
const keyOf = (secret: string | Buffer): Buffer =>
  createHash('sha256').update('seal:').update(secret).digest()

/** Encodes and encrypts `value`. Throws like `encode`. */
export function seal(secret: string | Buffer, value: object): Sealed {
  const key = keyOf(secret)
  const { marker, json, buffers } = encode(value)
  return [marker, json, ...buffers].map((part) => {
    const nonce = randomBytes(NONCE_BYTES)
    const cipher = createCipheriv(CIPHER, key, nonce)
    return Buffer.concat([nonce, cipher.update(part), cipher.final(), cipher.getAuthTag()])
  })
}

/** Reverses `seal`. Throws if the secret is wrong. */
export function unseal<T>(secret: string | Buffer, sealed: Sealed): T {
  const key = keyOf(secret)
  const [marker, json, ...buffers] = sealed.map((part) => {
    const decipher = createDecipheriv(CIPHER, key, part.subarray(0, NONCE_BYTES), {
      authTagLength: TAG_BYTES,
    })
    decipher.setAuthTag(part.subarray(-TAG_BYTES))
    return Buffer.concat([decipher.update(part.subarray(NONCE_BYTES, -TAG_BYTES)), decipher.final()])
  })
  return decode<T>({ marker: String(marker), json: String(json), buffers })
}

export function newKeyPair(): ECDH {
  const keyPair = createECDH('prime256v1')
  keyPair.generateKeys()
  return keyPair
}

/** Seals the data of an answer, so that only the server with the private key for `askerKey` can read it. */
export function sealAnswer({ data }: Answer, askerKey: string): SealedAnswer {
  const keyPair = newKeyPair()
  const sealed = seal(keyPair.computeSecret(askerKey, 'base64'), data)
  return { requestId: data.requestId!, publicKey: keyPair.getPublicKey('base64'), sealed }
}

/** Reverses `sealAnswer`. An answer that is not sealed is returned as it is. */
export function unsealAnswer(answer: Answer, keyPair: ECDH | undefined): Answer {
  if (!('sealed' in answer.data)) return answer
  const { publicKey, sealed } = answer.data as unknown as SealedAnswer
  return { ...answer, data: unseal(keyPair!.computeSecret(publicKey, 'base64'), sealed) } as Answer
}
