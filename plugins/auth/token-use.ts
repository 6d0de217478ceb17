/**
 * Records when access tokens were last used, so that operators can find unused ones. This has no effect on permissions.
 *
 * A replicated write for each call would be far too costly. So `note` only remembers a use in memory, and every 15
 * seconds the node writes the uses that it has collected. Each node writes to a key of its own,
 * `used/TOKEN_ID/NODE_ID`, whose value is the time of the use. `lastUses` takes the latest time over all nodes.
 */
import type { Context, Key, PluginSpace } from '../../engine/plugin.ts'
import { put, remove } from './draft.ts'
import { TOKENS, USED } from './records.ts'
import type { Retries } from './retries.ts'

/** Interval between two writes of recorded uses, in milliseconds. */
const WRITE_MS = 15_000
/**
 * Minimum time between two recorded uses of one token on one node, in milliseconds. A use may wait another `WRITE_MS`
 * to be written, so the stored time is accurate to about a minute.
 */
const NOTE_MS = 60_000 - WRITE_MS
/** A use that lies further in the future was dated by a wrong clock. */
const MAX_SKEW_MS = 60_000
/** Maximum number of tokens whose last use is kept in memory. */
const MAX_NOTED = 10_000
/** Time after which a recorded use expires, in seconds. */
const KEPT_SECONDS = 90 * 24 * 3600
/**
 * Maximum number of nodes whose records are kept for one token. Each deploy may bring nodes with new ids, so the
 * records would pile up. Only the latest use counts, so the oldest records can go.
 */
const MAX_NODES = 16

export class TokenUse {
  readonly #ctx: Context
  readonly #retries: Retries
  /** For each token's id, the monotonic time of the last use that was put into `#toWrite`. */
  readonly #notedAt = new Map<string, number>()
  /** The ids passed to `note` since the last periodic write. For these, `note` returns without reading the clock. */
  readonly #seen = new Set<string>()
  /** Uses that are not written yet, with their times. */
  readonly #toWrite = new Map<string, number>()

  constructor(ctx: Context, retries: Retries) {
    this.#ctx = ctx
    this.#retries = retries
  }

  /** Notes that a token was accepted. Does nothing if a use of this token was noted within the last `NOTE_MS`. */
  note(id: string): void {
    if (this.#seen.has(id)) return
    if (this.#seen.size >= MAX_NOTED) this.#seen.clear()
    this.#seen.add(id)
    const now = this.#ctx.clock.monotonicMs()
    if (now - (this.#notedAt.get(id) ?? -Infinity) < NOTE_MS) return
    if (this.#notedAt.size >= MAX_NOTED) this.#notedAt.clear()
    this.#notedAt.set(id, now)
    this.#toWrite.set(id, this.#ctx.clock.wallMs())
  }

  /** Starts the periodic writes. */
  begin(): void {
    const again = (): void => this.begin()
    // Uses that could not be written are kept for the next attempt, so a failure is not logged.
    this.#retries.after(WRITE_MS, () => void this.#write().then(again, again))
  }

  async #write(): Promise<void> {
    this.#seen.clear()
    for (const [id, atMs] of this.#toWrite) {
      await this.#writeOne(id, this.#ctx.node.id, atMs)
      // Keep the entry if a newer use was noted during the write.
      if (this.#toWrite.get(id) === atMs) this.#toWrite.delete(id)
    }
  }

  /**
   * Writes this node's record for one token, and removes the oldest records of other nodes beyond `MAX_NODES`. The
   * record gets at most the token's remaining time to live, so that records of short-lived tokens do not pile up.
   */
  async #writeOne(id: string, node: string, atMs: number): Promise<void> {
    const { space } = this.#ctx
    const token = await space.getEntry(TOKENS + id)
    if (token === undefined) return
    const ttl = Math.min(token.ttl ?? Infinity, KEPT_SECONDS)
    const key = `${USED}${id}/${node}`
    const others = usesOf(space, id).filter((useKey) => useKey !== key)
    // Keep the `MAX_NODES - 1` records of other nodes that were written last, and remove the rest. To keep the
    // transaction small, remove at most `MAX_NODES + 1` at a time.
    others.sort((a, b) => space.local.revision(b) - space.local.revision(a))
    const oldest = others.slice(MAX_NODES - 1, 2 * MAX_NODES)
    await space.txn({
      // Write nothing if the token has changed meanwhile. A revocation deletes the token's `used/` keys, so a key
      // written after it would be left behind.
      compare: [{ key: token.key, revision: token.revision }],
      success: [put(key, atMs, ttl), ...oldest.map((useKey) => remove(useKey))],
    })
  }
}

/** The keys in which nodes have recorded the use of a token, as known to this node. */
export const usesOf = (space: PluginSpace, id: string): Key[] =>
  Array.from(space.local.scan({ prefix: `${USED}${id}/` }), ({ key }) => key)

/**
 * The last use of each token, by id, in milliseconds since 1970. A use that a wrong clock has dated in the future gives
 * way to any use that was recorded after it. Until then it counts as now, so that the token does not look unused.
 */
export async function lastUses(space: PluginSpace, nowMs: number): Promise<ReadonlyMap<string, number>> {
  const uses = await Array.fromAsync(space.scan<number>({ prefix: USED, consistency: 'eventual' }))
  const last = new Map<string, number>()
  const misdated = new Set<string>()
  uses.sort((a, b) => space.local.revision(a.key) - space.local.revision(b.key))
  for (const { key, value } of uses) {
    const id = key.slice(USED.length).split('/')[0]!
    if (value > nowMs + MAX_SKEW_MS) {
      misdated.add(id)
    } else {
      misdated.delete(id)
      last.set(id, Math.max(last.get(id) ?? 0, value))
    }
  }
  for (const id of misdated) last.set(id, nowMs)
  return last
}
