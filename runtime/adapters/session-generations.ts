/**
 * Saves a session only if it has not been regenerated. Since @fastify/session 11.2, `regenerate()` keeps a session's id
 * and changes its "generation". A request that still holds the old generation must then fail with the code `ENOENT`.
 */
import type { Entry, Revision } from '../../core/api/types.ts'
import { ConcordError } from '../../core/errors.ts'
import { LatestWrites } from './latest-writes.ts'
import type { LostAttempt } from './repeated-call.ts'
import { type Save, type SessionLike, generationOf, hasSameData } from './session-data.ts'
import type { SessionTable } from './session-table.ts'

const ended = (): Error =>
  Object.assign(new Error('the session has ended, or was regenerated'), { code: 'ENOENT' })

/** Whether the save deletes the session, or gives it another generation. */
const endsGeneration = ({ id, data, ttl }: Save, generation: string): boolean =>
  ttl <= 0 || generationOf(id, data) !== generation

export class Generations {
  readonly #table: SessionTable
  /**
   * Runs the saves one at a time for each id and generation. Otherwise a repeated save could overwrite a later one. Of
   * several waiting saves, normally only the latest is written, so a burst costs few writes.
   */
  readonly #queue = new LatestWrites()

  constructor(table: SessionTable) {
    this.#table = table
  }

  /** Rejects unless the stored session has this generation. */
  async check(id: string, generation: string): Promise<void> {
    const entry = await this.#table.repeat((store) => this.#table.live.getEntry(id, store))
    if (entry === undefined || generationOf(id, entry.value) !== generation) throw ended()
  }

  /** Saves the session, or deletes it if its cookie has expired. Rejects unless the stored one has this generation. */
  compareAndSet(save: Save, generation: string): Promise<undefined> {
    const { live } = this.#table
    const { id, data, ttl } = save
    const { key, value } = live.itemOf(id, data)
    const isLast = endsGeneration(save, generation)
    const mayOverwrite = overwriteRule(save, generation)
    const write = async (): Promise<undefined> => {
      const { ok } = await this.#table.repeat((store, lost) => {
        const condition = (_: unknown, entry: Entry): boolean => mayOverwrite(live.unwrap(entry), lost)
        if (ttl <= 0) return store.deleteIf(key, { condition })
        return store.putIf(key, value, { condition, ttl }).catch(async (error: unknown) => {
          // `regenerate()` may be a logout, which must take effect even if the store is full. So delete the old session.
          if (isLast && ConcordError.is(error) && error.code === 'MEMORY_FULL')
            await store.deleteIf(key, { condition })
          throw error
        })
      })
      if (!ok) throw ended()
    }
    return this.#table.track(key, this.#queue.run(JSON.stringify([id, generation]), write, isLast))
  }
}

/**
 * Returns the test of whether one save may overwrite the stored session. Normally that needs only the right generation.
 * After a lost attempt, which may have been applied, the first matching row decides:
 *
 *   the stored session has the data of the save      write: that undoes nothing
 *   it has another generation                        refuse
 *   the save ends the generation                     write: had the attempt been applied, the generation would be gone
 *   it has the revision that the attempt has seen    write: the attempt was not applied
 *   otherwise                                        throw: the attempt may have logged a user in, and another request
 *                                                    may have logged them out since
 */
function overwriteRule(save: Save, generation: string) {
  let seenRevision: Revision | undefined
  return (stored: Entry<SessionLike>, lost: LostAttempt | undefined): boolean => {
    const hasGeneration = generationOf(save.id, stored.value) === generation
    if (lost === undefined) {
      if (hasGeneration) seenRevision = stored.revision
      return hasGeneration
    }
    if (hasSameData(stored.value, save.data)) return true
    if (!hasGeneration) return false
    if (endsGeneration(save, generation) || stored.revision === seenRevision) return true
    throw lost.error
  }
}
