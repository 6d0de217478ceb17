/**
 * Records in the store from which entry on each key signs. Otherwise, a leaked key could still be used to forge entries
 * after its replacement, and a log whose signatures were all removed would look like one from before signing was
 * enabled.
 */
import type { Context } from '../../../core/plugin.ts'

/** Followed by the name of the node. */
export const KEY_USES = 'keys/'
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
  /** Of the node that recorded it; absent in the first format. */
  readonly incarnation?: string | undefined
}

export class KeyRecord {
  readonly #space: Context['space']
  readonly #key: string
  readonly #keyId: string | undefined
  readonly #incarnation: string | undefined
  #isRecorded = false

  /** @param keyId id of the current signing key; undefined if entries are not signed. */
  constructor({ space, node }: Pick<Context, 'space' | 'node'>, keyId: string | undefined) {
    this.#space = space
    this.#key = KEY_USES + node.id
    this.#incarnation = node.incarnation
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
    const last = uses.at(-1)
    const incarnation = this.#incarnation
    const own = { ...(incarnation && { incarnation }) }
    if (last?.keyId !== this.#keyId)
      await this.#space.put(this.#key, [...uses, { keyId: this.#keyId, from, ...own }].slice(-MAX_USES))
    // Otherwise the record would count as a predecessor's if the log were deleted.
    else if (last.incarnation !== incarnation && incarnation !== undefined)
      await this.#space.put(this.#key, uses.with(uses.length - 1, { ...last, ...own }))
    this.#isRecorded = true
  }
}
