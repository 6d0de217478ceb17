/**
 * Recognizes the release of a lock that has released nothing. If an operator takes a lock from its holder, the holder
 * later sends a release too. Without a mark, that newer entry would make the holder look responsible.
 *
 * The report of `locks.release` does not have its result. But the node first reports the `delete` that the release has
 * made, and that report has a revision only if a key was deleted.
 */
import type { TelemetryEvents } from '../../engine/plugin.ts'

type Finished = TelemetryEvents['call.finished']

const RELEASE = 'locks.release'

export class EmptyReleases {
  /** The latest `delete` of a release, if it has deleted nothing. Of releases that overlap, only one gets the mark. */
  #emptyDelete: Finished | undefined

  /** Must get all calls, in the order of their reports. Returns true for a successful release that found no holder. */
  test(call: Finished): boolean {
    if (call.within === RELEASE) this.#emptyDelete = call.revision === undefined ? call : undefined
    if (call.operation !== RELEASE || this.#emptyDelete === undefined) return false
    const { actor, keys } = this.#emptyDelete
    const key = String(keys)
    if (actor !== call.actor || key.slice(0, key.lastIndexOf('/')) !== `locks/${call.target}`) return false
    this.#emptyDelete = undefined
    return call.code === 'OK'
  }
}
