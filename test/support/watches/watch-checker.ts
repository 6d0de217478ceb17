/**
 * Compares everything that one application receives from its watches with the history of the store: in order,
 * complete, each change once and as reported by all nodes. A gap is allowed only after an error, and is
 * followed by a snapshot of one revision.
 */
import { Violation } from '../../sim/raft/invariants.ts'
import { Application } from './application.ts'
import type { SeenBatch, SeenChange, RecordedChange, ChangeHistory } from './change-history.ts'
import { selecting, type WatchPlan } from './watch-plan.ts'

/** The tolerance for the size of a batch, because the history has only estimates. */
const ABOUT_BYTES = 100

/** Exceptions that the test allows. */
export interface Allowed {
  /** Whether the node may have lost the changes after this revision. */
  isGone(after: number): boolean
  /** Whether the key has expired, and is hidden in a snapshot of this cluster time. */
  isOverdue(change: RecordedChange, clusterTime: number | undefined): boolean
}

export class WatchChecker {
  readonly name: string
  readonly application: Application
  snapshots = 0
  /** The number of snapshots during a watch. */
  repairs = 0
  readonly #plan: WatchPlan
  readonly #history: ChangeHistory
  readonly #allowed: Allowed
  #asked = { after: undefined as number | undefined, snapshot: false }
  #isFirst = true
  /** The content of the current snapshot so far, and the lowest revision that it may have. */
  #shown: { readonly least: number; readonly keys: Map<string, SeenChange> } | undefined
  /** The newest known revision when the watch began: its first snapshot must not be older. */
  #least = 0

  constructor(name: string, plan: WatchPlan, history: ChangeHistory, allowed: Allowed) {
    this.name = name
    this.application = new Application(plan)
    this.#plan = plan
    this.#history = history
    this.#allowed = allowed
  }

  /**
   * Begins another watch, and returns its options.
   *
   * @param least the newest revision that any client had seen, which a snapshot must include.
   */
  begin(least = 0) {
    const options = this.application.begin()
    this.#asked = options
    this.#isFirst = true
    this.#shown = undefined
    this.#least = least
    return options
  }

  /** The watch has ended with a permanent error. */
  refused(code: string | undefined, text: string): void {
    const { after } = this.#asked
    if (code !== 'COMPACTED') this.#fail('a watch ends for a reason', `${code}: ${text}`)
    this.#excuse(this.application.position ?? 0)
    if (after === undefined && this.#isFirst) this.#fail('a gap is said', 'of a watch that begins now')
    if (!this.application.followAdvice(text)) this.#fail('an error says the way on', text)
  }

  receive(batch: SeenBatch): void {
    const isFirst = this.#isFirst
    this.#isFirst = false
    if (batch.snapshot !== undefined) this.#show(batch, isFirst)
    else if (this.#shown !== undefined) this.#fail('a snapshot is whole', `${batch.revision} comes within it`)
    else if (isFirst) this.#start(batch)
    else this.#follow(batch)
    this.application.receive(batch)
  }

  /** Whether it has received everything that it has to. */
  get isDone(): boolean {
    const { position } = this.application
    return position !== undefined && this.#nextAfter(position, this.#history.top) === undefined
  }

  /** The first difference between its copy and the keys of a node; undefined if there is none. */
  differsFrom(store: ReadonlyMap<string, string>): string | undefined {
    const { copy, isCopy } = this.application
    if (!isCopy) return undefined
    for (const key of new Set([...store.keys(), ...copy.keys()])) {
      const expected = this.#isShown(key) ? store.get(key) : undefined
      const found = copy.get(key)
      if (found !== expected) return `${this.name}: ${key} = ${found}, not ${expected}`
    }
    return undefined
  }

  // ------------------------------------------------------------------------------------------- changes

  #start({ revision, changes }: SeenBatch): void {
    const { after, snapshot } = this.#asked
    if (changes.length > 0) this.#fail('a watch begins somewhere', `with changes at ${revision}`)
    if (after === undefined && snapshot) this.#fail('a snapshot is shown', 'the watch begins without')
    if (after !== undefined && revision !== after)
      this.#fail('a watch goes on where it was', `at ${revision}, not ${after}`)
  }

  #follow({ revision, changes, leaderlessMs, disconnectedMs }: SeenBatch): void {
    const position = this.application.position!
    const isHeartbeat = changes.length === 0 && (leaderlessMs ?? disconnectedMs) !== undefined
    if (isHeartbeat ? revision < position : revision <= position)
      this.#fail('each change once, in order', `${revision} after ${position}`)
    if (
      leaderlessMs !== undefined &&
      !(isHeartbeat && this.#plan.heartbeatMs !== undefined && leaderlessMs >= 0)
    )
      this.#fail('a heartbeat is asked for', `${leaderlessMs} at ${revision}`)
    const missed = this.#nextAfter(position, changes.length === 0 ? revision : revision - 1)
    if (missed !== undefined)
      this.#fail('nothing is missed', `${missed}: the watch goes from ${position} to ${revision}`)
    if (changes.length === 0) return
    if (this.#bytesBeyond(revision) > ABOUT_BYTES)
      this.#fail('a batch fits', `${revision} has more than maxBatchBytes`)
    this.#compare(revision, changes)
  }

  /** The changes after a position may be missing if they are gone, or too large. */
  #excuse(position: number): void {
    if (this.#allowed.isGone(position)) return
    const next = this.#nextAfter(position, this.#history.top)
    if (next === undefined || this.#bytesBeyond(next) < -ABOUT_BYTES)
      this.#fail('changes are kept', `those after ${position} are said to be gone`)
  }

  /** By how much the batch of a revision exceeds the limit; negative if it does not. */
  #bytesBeyond(revision: number): number {
    const { maxBatchBytes = Infinity, previous } = this.#plan
    const sizes = new Map<string, number>()
    let bytes = 0
    for (const change of this.#history.changesAt(revision)) {
      const { key, valueBytes = 0 } = change
      const before = sizes.get(key) ?? this.#history.lastChange(key, revision - 1)?.valueBytes ?? 0
      sizes.set(key, valueBytes)
      if (selecting(this.#plan, change).length > 0) bytes += valueBytes + (previous ? before : 0)
    }
    return bytes - maxBatchBytes
  }

  /** Compares a batch with all selected changes of its revision, including previous values. */
  #compare(revision: number, changes: readonly SeenChange[]): void {
    const before = new Map<string, string | undefined>()
    const expected: SeenChange[] = []
    for (const change of this.#history.changesAt(revision)) {
      const { key, value } = change
      const previous = before.has(key) ? before.get(key) : this.#history.lastChange(key, revision - 1)?.value
      before.set(key, value)
      const selections = this.#selectionsOf(change)
      if (selections === undefined) continue
      expected.push({ ...change, selections, previous: this.#plan.previous ? previous : undefined })
    }
    const isSame =
      changes.length === expected.length &&
      changes.every((one, at) => wordsOf(one) === wordsOf(expected[at]!))
    if (isSame) return
    const [found, right] = [changes, expected].map((all) => all.map(wordsOf).join('; '))
    this.#fail('a batch is whole', `${revision}: ${found}, not ${right}`)
  }

  /** The first revision after `after`, up to another one, that has a selected change. */
  #nextAfter(after: number, upTo: number): number | undefined {
    for (let revision = after + 1; revision <= upTo; revision++)
      if (this.#history.changesAt(revision).some((change) => selecting(this.#plan, change).length > 0))
        return revision
    return undefined
  }

  /**
   * The names of the selections that include a change: an empty list if the watch has none; undefined if the
   * change is not selected.
   */
  #selectionsOf(change: Pick<RecordedChange, 'type' | 'key' | 'requestId'>): readonly string[] | undefined {
    const found = selecting(this.#plan, change)
    return found.length === 0 ? undefined : found.map(({ name }) => name).filter((name) => name !== '')
  }

  #isShown(key: string): boolean {
    return this.#selectionsOf({ type: 'put', key, requestId: undefined }) !== undefined
  }

  // ----------------------------------------------------------------------------------------- snapshots

  #show({ revision, clusterTime, changes, snapshot }: SeenBatch, isFirst: boolean): void {
    if (snapshot === 'begin') this.#beginSnapshot(revision, isFirst)
    const shown = this.#shown
    if (shown === undefined) this.#fail('a snapshot is whole', `${snapshot} at ${revision}`)
    for (const change of changes) {
      if (shown.keys.has(change.key)) this.#fail('a snapshot is whole', `${change.key} is there twice`)
      shown.keys.set(change.key, change)
    }
    if (snapshot !== 'end') return
    if (revision < shown.least)
      this.#fail('a snapshot is of now', `at ${revision}, when ${shown.least} was known`)
    this.#checkSnapshot(revision, clusterTime, shown.keys)
    this.#shown = undefined
    this.snapshots++
  }

  #beginSnapshot(revision: number, isFirst: boolean): void {
    const { after, snapshot } = this.#asked
    if (!snapshot) this.#fail('a snapshot is asked for', `at ${revision}`)
    const { position } = this.application
    // It was read too slowly if it begins again before its end.
    if (this.#shown === undefined && !(isFirst && (after ?? 0) === 0)) this.#excuse(position!)
    // During a watch, a snapshot has the state of its node.
    const known = isFirst ? this.#least : 0
    const least = Math.max(known, position ?? 0, this.#shown?.least ?? 0)
    if (!isFirst) this.repairs++
    this.#shown = { least, keys: new Map() }
  }

  #checkSnapshot(
    revision: number,
    clusterTime: number | undefined,
    shown: ReadonlyMap<string, SeenChange>,
  ): void {
    for (const key of new Set([...this.#history.keys, ...shown.keys()])) {
      const found = shown.get(key)
      const last = this.#history.lastChange(key, revision)
      const selections = this.#selectionsOf({ type: 'put', key, requestId: undefined })
      const isThere = last?.value !== undefined && selections !== undefined
      if (found === undefined && (!isThere || this.#allowed.isOverdue(last, clusterTime))) continue
      const expected = isThere
        ? wordsOf({ ...last, type: 'put', requestId: undefined, selections })
        : 'absent'
      if (found !== undefined && wordsOf(found) === expected) continue
      const text = `${found === undefined ? `no ${key}` : wordsOf(found)} at ${revision}, not ${expected}`
      this.#fail('a snapshot is of one revision', text)
    }
  }

  #fail(invariant: string, what: string): never {
    throw new Violation(invariant, `${this.name}: ${what}`)
  }
}

function wordsOf(change: SeenChange): string {
  const { type, key, value, previous, createRevision, version, requestId, selections = [] } = change
  const names = selections.length === 0 ? '' : ` in ${selections.join()}`
  return `${type} ${key} = ${value}, was ${previous} (${createRevision}, ${version}, ${requestId})${names}`
}
