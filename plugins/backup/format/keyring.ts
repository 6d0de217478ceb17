/** The configured encryption keys. A passphrase is stretched with scrypt, so that each guess at it is expensive. */
import { createHash, randomBytes, scrypt } from 'node:crypto'
import { ConcordError } from '../../../core/plugin.ts'
import type { Encryption } from './header.ts'
import type { BackupConfig } from '../options.ts'
import { Seal, keyIdOf } from './encryption.ts'

/** Fixed by the format, so that no file can demand more work. Takes 32 MiB. */
const SCRYPT = { N: 2 ** 15, r: 8, p: 3, maxmem: 64 * 1024 * 1024 } as const
/** 32 or more random bytes in hex, or 32 in base64, as `openssl rand` prints them. */
const RANDOM_KEY = /^(?:[0-9a-fA-F]{64,}|[A-Za-z0-9+/]{43}=)$/
/** Bound of the stretched keys that are remembered. */
const MAX_STRETCHED = 256

export class Keyring {
  readonly #key: string | undefined
  /** The current key first. */
  readonly #all: readonly string[]
  readonly #stretched = new Map<string, Promise<Buffer>>()
  /** One derivation at a time: the thread pool also serves the node's disk and the application. */
  #lastDerivation: Promise<unknown> = Promise.resolve()

  constructor({ key, oldKeys }: Pick<BackupConfig, 'key' | 'oldKeys'>) {
    this.#key = key
    this.#all = key === undefined ? oldKeys : [key, ...oldKeys]
  }

  get hasPassphrase(): boolean {
    return this.#key !== undefined && !RANDOM_KEY.test(this.#key)
  }

  /**
   * The cipher for a new file and the fields of its header; undefined without a key.
   *
   * @param stretchFor id of the cluster, which determines the salt: listing many backups then takes one derivation.
   *   Undefined: the key is not stretched.
   */
  async newSeal(
    stretchFor: string | undefined,
  ): Promise<{ readonly seal: Seal; readonly encryption: Encryption } | undefined> {
    if (this.#key === undefined) return undefined
    const scryptSalt = stretchFor === undefined ? undefined : saltOf(stretchFor)
    const secret = await this.#secretOf(this.#key, scryptSalt)
    const salt = randomBytes(16).toString('hex')
    return { seal: new Seal(secret, salt), encryption: { keyId: keyIdOf(secret), salt, scryptSalt } }
  }

  /** The cipher for an existing file. Throws `INVALID_ARGUMENT`, which identifies the missing key. */
  async sealFor({ keyId, salt, scryptSalt }: Encryption): Promise<Seal> {
    for (const key of this.#all) {
      const secret = await this.#secretOf(key, scryptSalt)
      if (keyIdOf(secret) === keyId) return new Seal(secret, salt)
    }
    const text = `the backup is encrypted with the key ${keyId}, which is neither plugins.backup.key nor in plugins.backup.oldKeys`
    throw new ConcordError('INVALID_ARGUMENT', text, { details: { keyId } })
  }

  #secretOf(key: string, scryptSalt: string | undefined): string | Promise<Buffer> {
    if (scryptSalt === undefined) return key
    const id = `${scryptSalt}/${key}`
    const known = this.#stretched.get(id)
    if (known !== undefined) return known
    if (this.#stretched.size >= MAX_STRETCHED) this.#stretched.clear()
    const stretched = this.#lastDerivation.then(() => stretch(key, scryptSalt))
    this.#lastDerivation = stretched.catch(() => this.#stretched.delete(id))
    this.#stretched.set(id, stretched)
    return stretched
  }
}

const saltOf = (cluster: string): string =>
  createHash('sha256').update(`concord backup salt ${cluster}`).digest('hex').slice(0, 32)

const stretch = (key: string, salt: string): Promise<Buffer> =>
  new Promise((resolve, reject) => {
    scrypt(key, Buffer.from(salt, 'hex'), 32, SCRYPT, (error, derived) =>
      error === null ? resolve(derived) : reject(error),
    )
  })
