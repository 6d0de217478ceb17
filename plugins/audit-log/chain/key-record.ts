/**
 * Records in the store from which entry on each key signs. Otherwise, a leaked key could still be used to forge entries
 * after its replacement, and a log whose signatures were all removed would look like one from before signing was
 * enabled.
 */
import type { Context } from '../../../core/plugin.ts'

const PREFIX = 'keys/'
/**
 * Maximum number of keys in the record. The oldest are dropped: by then, retention has removed the entries that they
 * signed.
 */
const MAX_USES = 100

/** This key signed the entries from `from` on, until the next key in the record replaced it. */
export interface KeyUse {
  readonly keyId: string
  /** Sequence number of an entry. */
  readonly from: number
}

export class KeyRecord {
  readonly #space: Context['space']
  readonly #key: string
  readonly #keyId: string | undefined
  #isRecorded = false

  /** @param keyId id of the current signing key; undefined if entries are not signed. */
  constructor({ space, node }: Pick<Context, 'space' | 'node'>, keyId: string | undefined) {
    this.#space = space
    this.#key = PREFIX + node.id
    this.#keyId = keyId
  }

  /** All recorded keys, oldest first. */
  async all(): Promise<readonly KeyUse[]> {
    return (await this.#space.get<readonly KeyUse[]>(this.#key)) ?? []
  }

  /**
   * Records the current key, once per run. Rejects if the store does not respond; the caller then has to try again.
   *
   * @param from sequence number of an entry of this run.
   */
  async keep(from: number): Promise<void> {
    if (this.#keyId === undefined || this.#isRecorded || from === 0) return
    const uses = await this.all()
    if (uses.at(-1)?.keyId !== this.#keyId)
      await this.#space.put(this.#key, [...uses, { keyId: this.#keyId, from }].slice(-MAX_USES))
    this.#isRecorded = true
  }
}
