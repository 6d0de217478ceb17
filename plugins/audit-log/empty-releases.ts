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
/** Beyond this many waiting deletes, the oldest is forgotten, and its release gets no mark. */
const MAX_WAITING = 1024

export class EmptyReleases {
  /** The deletes that have deleted nothing, and whose release is not reported yet. */
  readonly #emptyDeletes: Finished[] = []

  /** Must get all calls, in the order of their reports. Returns true for a successful release that found no holder. */
  test(call: Finished): boolean {
    if (call.within === RELEASE && call.revision === undefined) {
      this.#emptyDeletes.push(call)
      if (this.#emptyDeletes.length > MAX_WAITING) this.#emptyDeletes.shift()
    }
    if (call.operation !== RELEASE) return false
    const at = this.#emptyDeletes.findIndex((deletion) => isMadeBy(deletion, call))
    if (at < 0) return false
    this.#emptyDeletes.splice(at, 1)
    return call.code === 'OK'
  }
}

function isMadeBy(deletion: Finished, release: Finished): boolean {
  // Calls are numbered as they start. A delete with a lower number is left over from a release that has timed out.
  if (deletion.call < release.call || deletion.actor !== release.actor) return false
  const key = String(deletion.keys)
  return key.slice(0, key.lastIndexOf('/')) === `locks/${release.target}`
}
