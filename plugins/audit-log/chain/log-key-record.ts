/**
 * The key record (see key-record.ts) of a process on PostgreSQL. Several logs may have one `node.id` there, and each
 * changes its key at a different entry. So each log has its own record, under `keys/NODE/PLACE/ID`. The "place" is
 * a hash of the configured `dir`, and the id comes from a file in that directory (see identity.ts).
 *
 * A forger must not get rid of the record by deleting or replacing the file with the id. So a signed log without a
 * record inherits one. It takes the first that exists of these:
 *
 * 1. A record of the same place. The log may have lost its id.
 * 2. A record with the same id. The directory was moved.
 * 3. The record of the `node.id`, which earlier versions have written. COMPAT(data, 9ecd9075)
 * 4. A record of another `node.id` with the same id, or else of the same place. The default `node.id` changes at each start.
 *
 * Inheriting does no harm to a new log, because all its entries have the current key, which is valid for every entry.
 */
import type { Context } from '../../../engine/plugin.ts'
import type { LogIdentity } from '../identity.ts'
import type { AuditConfig } from '../options.ts'
import { KEY_USES, withKey, type KeyUse } from './key-record.ts'

const DAY_SECONDS = 86_400

export class LogKeyRecord {
  readonly #space: Context['space']
  readonly #keyOfNode: string
  readonly #key: string
  readonly #identity: LogIdentity
  readonly #keyId: string | undefined
  /** Each deploy may bring new logs, so a record expires once retention would have removed all entries of its log. */
  readonly #ttl: number

  /** @param keyId id of the current signing key; undefined if entries are not signed. */
  constructor(
    { space, node }: Context,
    keyId: string | undefined,
    identity: LogIdentity,
    config: AuditConfig,
  ) {
    this.#space = space
    this.#keyOfNode = KEY_USES + node.id
    this.#key = `${this.#keyOfNode}/${identity.place}/${identity.id ?? ''}`
    this.#identity = identity
    this.#keyId = keyId
    this.#ttl = (config.retentionDays + 2) * DAY_SECONDS
  }

  /** All recorded keys, oldest first. */
  async all(): Promise<readonly KeyUse[]> {
    // All logs of one place that lack an id write to the same record, so none of them can take it for its own.
    const ownUses = this.#identity.id === undefined ? undefined : await this.#space.get<KeyUse[]>(this.#key)
    return ownUses ?? (this.#keyId === undefined ? [] : this.#inherited())
  }

  /**
   * Records the current key, and renews the record. An unsigned log gets an empty record, so that it inherits none
   * when signing is turned on. Rejects if the store does not respond; the caller then has to try again.
   *
   * @param from sequence number of an entry of this run.
   */
  async keep(from: number): Promise<void> {
    if (from > 0)
      await this.#space.put(this.#key, withKey(await this.all(), this.#keyId, from), { ttl: this.#ttl })
  }

  /**
   * Finds the record to inherit. If several match, takes the strictest, in which the current key begins at the lowest
   * entry. Among equally strict records, takes the newest.
   */
  async #inherited(): Promise<readonly KeyUse[]> {
    const { place, id } = this.#identity
    // This read also brings the local state up to date for the scan.
    const ofNode = await this.#space.get<KeyUse[]>(this.#keyOfNode, { consistency: 'leader' })
    const { local } = this.#space
    const records = [...local.scan<KeyUse[]>({ prefix: KEY_USES })]
    const start = (uses: KeyUse[]): number => withKey(uses, this.#keyId, Number.MAX_VALUE).at(-1)!.from
    records.sort((a, b) => start(a.value) - start(b.value) || local.revision(b.key) - local.revision(a.key))
    const hasPlace = ({ key }: { key: string }): boolean => key.includes(`/${place}/`)
    const hasId = ({ key }: { key: string }): boolean => key.endsWith(`/${id}`)
    const recordsOfNode = records.filter(({ key }) => key.startsWith(`${this.#keyOfNode}/`))
    const ofThisNode = recordsOfNode.find(hasPlace) ?? recordsOfNode.find(hasId)
    const ofAnyNode = records.find(hasId) ?? records.find(hasPlace)
    return ofThisNode?.value ?? ofNode ?? ofAnyNode?.value ?? []
  }
}
