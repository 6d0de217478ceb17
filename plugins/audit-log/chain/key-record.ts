/**
 * Records in the store from which entry on each key signs. Otherwise, a leaked key could still be used to forge entries
 * after its replacement, and a log whose signatures were all removed would look like one from before signing was
 * enabled.
 */
import type { Context } from '../../../engine/plugin.ts'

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

/** Returns `uses` with this key as the newest. Adds nothing if it is the newest already, or if there is no key. */
export const withKey = (
  uses: readonly KeyUse[],
  keyId: string | undefined,
  from: number,
): readonly KeyUse[] =>
  keyId === undefined || uses.at(-1)?.keyId === keyId ? uses : [...uses, { keyId, from }].slice(-MAX_USES)

/** The record of a node whose `node.id` is unique. For PostgreSQL, see log-key-record.ts. */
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
    const stored = await this.all()
    const uses = withKey(stored, this.#keyId, from)
    const incarnation = this.#incarnation
    const last = { ...uses.at(-1)!, ...(incarnation && { incarnation }) }
    // Without this incarnation, the record would count as a predecessor's if the log were deleted.
    if (uses !== stored || stored.at(-1)!.incarnation !== last.incarnation)
      await this.#space.put(this.#key, uses.with(uses.length - 1, last))
    this.#isRecorded = true
  }
}
