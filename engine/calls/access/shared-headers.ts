/**
 * Saves building a header for each write that stored permissions have admitted. The writes of an actor (the caller's
 * name) share one header object for as long as the permissions revision stays the same.
 */
import { type Header, type PermissionsRevision, USERS, sharedHeader } from '../../../core/machine/index.ts'
import { isSameRevision } from './permissions-order.ts'

const MAX_HEADERS = 1000

export class SharedHeaders {
  readonly #byActor = new Map<string | undefined, Header>()
  /** The permissions revision in all those headers. */
  #permissions: PermissionsRevision | undefined

  /** Returns the header for a command that has no request id, trace or guard. */
  headerOf(actor: string | undefined, permissions: PermissionsRevision): Header {
    if (!isSameRevision(this.#permissions, permissions)) this.#byActor.clear()
    this.#permissions = permissions
    const cachedHeader = this.#byActor.get(actor)
    if (cachedHeader !== undefined) return cachedHeader
    if (this.#byActor.size >= MAX_HEADERS) this.#byActor.clear()
    const header = sharedHeader({ space: USERS, actor, permissions })
    this.#byActor.set(actor, header)
    return header
  }
}
