/**
 * The leader's side of forward.ts: remembers the last call of each follower, so that a follower whose connection broke can
 * ask what became of it. The table is in memory only, because a call is valid in one term, and a term has one leader.
 */
import { ConcordError } from '../../core/errors.ts'
import type { EntryId, Term } from '../../core/raft/index.ts'

/** Identifies a call with forwarded entries. */
export interface ForwardId {
  /** The only term in which the entries may be appended. */
  readonly term: Term
  /** Identifies the run of the follower. */
  readonly origin: number
  /** Rises with each call of that run. */
  readonly number: number
}

interface LastCall {
  readonly number: number
  /** The position of its first entry; undefined if it was not appended, and now never will be. */
  first: EntryId | undefined
}

/** Most runs of followers in one term. None is forgotten, since that would make an answer wrong: further ones are refused. */
const MAX_ORIGINS = 65_536

export class ForwardedCalls {
  readonly #ownTerm: () => Term | undefined
  readonly #byOrigin = new Map<number, LastCall>()
  #term: Term = 0

  /** @param ownTerm see `LeaderView`. */
  constructor(ownTerm: () => Term | undefined) {
    this.#ownTerm = ownTerm
  }

  /** Calls `append`, unless the call has been overtaken by the question about it, or by a later call. */
  place(id: ForwardId, append: () => EntryId): EntryId {
    if (id.number <= (this.#lastOf(id)?.number ?? 0))
      throw new ConcordError('TIMEOUT', 'the follower has withdrawn the call', { outcome: 'not-applied' })
    const call: LastCall = { number: id.number, first: undefined }
    this.#byOrigin.set(id.origin, call)
    return (call.first = append())
  }

  /** The position of the call's first entry. Undefined if it has none; the call is then refused if it still arrives. */
  find(id: ForwardId): EntryId | undefined {
    const last = this.#lastOf(id)
    if (last?.number === id.number) return last.first
    if (id.number > (last?.number ?? 0))
      this.#byOrigin.set(id.origin, { number: id.number, first: undefined })
    return undefined
  }

  #lastOf({ term, origin }: ForwardId): LastCall | undefined {
    if (term !== this.#ownTerm())
      throw new ConcordError('NOT_LEADER', `the node that received the request does not lead term ${term}`)
    if (term !== this.#term) this.#byOrigin.clear()
    this.#term = term
    const last = this.#byOrigin.get(origin)
    if (last === undefined && this.#byOrigin.size >= MAX_ORIGINS)
      throw new ConcordError('UNSUPPORTED', 'the leader cannot record the calls of further followers')
    return last
  }
}
