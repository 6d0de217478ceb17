/**
 * Remembers where each session object in this process has come from. The libraries pass their store only the object,
 * but a save must know whether the session has been stored before, and a renewal can reuse what its request has read.
 */
import type { Entry, Revision } from '../../core/api/types.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { Collection } from './collection.ts'
import type { SessionLike } from './session-data.ts'

/** What one request has read. All objects that the library builds from it share it. */
export interface SessionRead {
  /** The entry that was read. Its value is a copy, which the request cannot change. */
  readonly entry: Entry<SessionLike>
  /** When the read began, in monotonic milliseconds. */
  readonly atMs: number
}

/**
 * A renewal writes without reading again only if the request's read is younger than this. An older read is more likely
 * to be outdated, and the renewal would then waste a write on a transaction whose condition fails.
 */
const FRESH_MS = 500
const MAX_REPLACED = 1024

export class SessionOrigins {
  readonly #live: Collection<SessionLike>
  readonly #storedIds = new WeakMap<object, string>()
  readonly #reads = new WeakMap<object, SessionRead>()
  /** The reads whose request has begun to write the session. They are outdated for good. */
  readonly #takenReads = new WeakSet<SessionRead>()
  /**
   * The revisions of the reads that were lately taken. If two requests have read the same entry and one overwrites it,
   * the other reads again, instead of trying a write that would fail. This is only a hint, and may be dropped.
   */
  readonly #replaced = new Set<Revision>()

  constructor(live: Collection<SessionLike>) {
    this.#live = live
  }

  /**
   * Records that `session` has been in the store under `id`. From now on, saving it there only updates an existing key.
   */
  markStored(id: string, session: SessionLike): void {
    if (typeof session === 'object' && session !== null) this.#storedIds.set(session, id)
  }

  /** The id under which `session` is known to have been in the store; undefined for a new one. */
  storedIdOf(session: SessionLike): string | undefined {
    return this.#storedIds.get(session)
  }

  /** Records that the library has built `session` from the data of `read`. */
  markRead(session: SessionLike, read: SessionRead | undefined): void {
    if (read !== undefined) this.#reads.set(session, read)
  }

  /** The read from which `session` was built; undefined if the session is new, or no renewal needs the read. */
  readOf(session: SessionLike): SessionRead | undefined {
    return this.#reads.get(session)
  }

  /** Returns the read from which `session` was built, if it was a read of this id and has not been taken. */
  peekRead(id: string, session: SessionLike): SessionRead | undefined {
    const read = this.#reads.get(session)
    if (read === undefined || this.#takenReads.has(read)) return undefined
    return read.entry.key === this.#live.keyOf(id) ? read : undefined
  }

  /**
   * Uses up the session's read, as every write of the session must. Returns the read's entry if it is probably still
   * current: the read is recent, and is not known to have been overwritten.
   */
  takeRead(id: string, session: SessionLike): Entry<SessionLike> | undefined {
    const read = this.peekRead(id, session)
    if (read === undefined) return undefined
    this.#takenReads.add(read)
    if (this.#replaced.has(read.entry.revision)) return undefined
    if (this.#replaced.size === MAX_REPLACED) this.#replaced.clear()
    this.#replaced.add(read.entry.revision)
    return systemPorts.clock.monotonicMs() - read.atMs < FRESH_MS ? read.entry : undefined
  }
}
