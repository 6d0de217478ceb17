/**
 * Every change of the store, in the order of revisions, as reported by the nodes; and whether a result
 * matches it.
 *
 * All nodes must report the same changes. A result is correct when the store had this content at some moment
 * between what any client knew when the call began, and what had happened when it ended: strict
 * serializability over all keys.
 */
import type { Change } from '../../../engine/plugin.ts'
import { Violation } from '../raft/invariants.ts'
import type { RecordedChange, ChangeHistory } from '../../support/watches/change-history.ts'

/** The value of a key as text, or undefined. */
export type Held = string | undefined
/** What a result says about a key: its value, or a condition for it. */
export type Wanted = Held | ((held: Held) => boolean)

export type ReportedChange = RecordedChange

/** Values are numbers, or texts that begin with their number. They are unique, except those of counters. */
export const textOf = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value))

type StoredChange = Pick<
  Change,
  'type' | 'key' | 'value' | 'valueBytes' | 'createRevision' | 'version' | 'requestId' | 'expiresAt'
>

export const reportedChangeOf = (change: StoredChange): ReportedChange => {
  const { type, key, value, valueBytes, createRevision, version, requestId, expiresAt } = change
  return {
    type,
    key,
    value: value === undefined ? undefined : textOf(value),
    valueBytes,
    createRevision,
    version,
    requestId,
    expiresAt,
  }
}

interface Version {
  readonly revision: number
  readonly value: Held
  readonly change: ReportedChange
}

const COMPARED_FIELDS = ['type', 'key', 'value', 'createRevision', 'version'] as const

const areEqual = (known: readonly ReportedChange[], reported: readonly ReportedChange[]): boolean =>
  known.length === reported.length &&
  known.every((change, at) => COMPARED_FIELDS.every((field) => change[field] === reported[at]![field]))

export class History implements ChangeHistory {
  #top = 0
  /** Commands of plugins also have revisions. They change no key of a user, so they are missing here. */
  readonly #changes = new Map<number, readonly ReportedChange[]>()
  readonly #keys = new Map<string, Version[]>()
  /** The revision at which a value, which is written once, appeared. */
  readonly #appeared = new Map<string, number>()
  readonly #requests = new Map<string, number>()
  readonly #refused = new Set<string>()
  readonly #single = new Set<string>()

  /** The newest revision that any node has reported. */
  get top(): number {
    return this.#top
  }

  get keys(): Iterable<string> {
    return this.#keys.keys()
  }

  /** The next revision at which a key of the users changed; undefined when none is known. */
  nextAfter(revision: number): number | undefined {
    for (let next = revision + 1; next <= this.top; next++) if (this.#changes.has(next)) return next
    return undefined
  }

  changesAt(revision: number): readonly ReportedChange[] {
    return this.#changes.get(revision) ?? []
  }

  lastChange(key: string, revision: number): ReportedChange | undefined {
    return this.#versionAt(key, revision)?.change
  }

  /** The changes of one revision, as reported by one node. */
  report(node: string, revision: number, changes: readonly ReportedChange[]): void {
    if (revision > this.#top) this.#add(revision, changes)
    else if (!areEqual(this.changesAt(revision), changes)) {
      const text = changes.map(({ type, key, value }) => `${type} ${key} = ${value}`).join(', ')
      throw new Violation('one order of changes', `${node} has another revision ${revision}: ${text}`)
    }
  }

  #add(revision: number, changes: readonly ReportedChange[]): void {
    this.#top = revision
    this.#changes.set(revision, changes)
    for (const change of changes) {
      const { key, value, requestId } = change
      const versions = this.#keys.get(key)
      if (versions === undefined) this.#keys.set(key, [{ revision, value, change }])
      else versions.push({ revision, value, change })
      if (value !== undefined) this.#appear(value, revision)
      if (requestId !== undefined) this.#once(requestId, revision)
    }
  }

  #appear(value: string, revision: number): void {
    if (this.#refused.has(value)) {
      throw new Violation('refused is not applied', `${value} was refused and is there at ${revision}`)
    }
    const before = this.#appeared.get(value)
    if (before === undefined) this.#appeared.set(value, revision)
    else if (this.#single.has(value))
      throw new Violation('a write applies once', `${value} at ${before} and at ${revision}`)
  }

  /** One put writes this value, so it must not appear at a second revision. */
  expectOnce(value: string): void {
    this.#single.add(value)
  }

  #once(requestId: string, revision: number): void {
    const before = this.#requests.get(requestId)
    if (before !== undefined && before !== revision) {
      throw new Violation('a request applies once', `${requestId} at ${before} and at ${revision}`)
    }
    this.#requests.set(requestId, revision)
  }

  /** The client got a refusal: the value must never appear. */
  refuse(value: string): void {
    const at = this.#appeared.get(value)
    if (at !== undefined) throw new Violation('refused is not applied', `${value} is there at ${at}`)
    this.#refused.add(value)
  }

  revisionOf(value: string): number | undefined {
    return this.#appeared.get(value)
  }

  valueAt(key: string, revision: number): Held {
    return this.#versionAt(key, revision)?.value
  }

  #versionAt(key: string, revision: number): Version | undefined {
    const versions = this.#keys.get(key) ?? []
    let low = 0
    let high = versions.length
    while (low < high) {
      const middle = (low + high) >> 1
      if (versions[middle]!.revision <= revision) low = middle + 1
      else high = middle
    }
    return versions[low - 1]
  }

  /** The first moment from `from` to `to` at which all keys matched; undefined if there is none. */
  momentOf(seen: ReadonlyMap<string, Wanted>, from: number, to: number): number | undefined {
    let moment = from
    for (let moved = true; moved;) {
      moved = false
      for (const [key, value] of seen) {
        const next = this.#nextWith(key, value, moment)
        if (next === undefined || next > to) return undefined
        if (next > moment) [moment, moved] = [next, true]
      }
    }
    return moment
  }

  /** The first revision from `from` on at which the key matches. */
  #nextWith(key: string, wanted: Wanted, from: number): number | undefined {
    const isWanted = (held: Held): boolean => (typeof wanted === 'function' ? wanted(held) : held === wanted)
    if (isWanted(this.valueAt(key, from))) return from
    const versions = this.#keys.get(key) ?? []
    return versions.find(({ revision, value }) => revision > from && isWanted(value))?.revision
  }
}
