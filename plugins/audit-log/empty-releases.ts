/**
 * Finds the calls of `locks.release` that changed nothing, so that their audit entries can say `unchanged`. If an
 * operator takes a lock from its holder, the holder later calls `locks.release` too. A reader of the log would otherwise
 * think that the holder had freed the lock.
 *
 * The node emits the event `call.finished` for each call, but that event lacks the call's result. So this file looks at
 * the earlier event for the `delete` that the release has made. That event has a revision only if a key was deleted.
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
