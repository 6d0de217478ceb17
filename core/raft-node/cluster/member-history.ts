/**
 * What members are known to have had on their disks, so that an older copy of a member's directory is
 * recognized (H44) even after a change of leader: the last committed entry that a member has acknowledged,
 * and which of its runs was started from the data of which earlier one. Both stay true permanently. The leader
 * learns them, and sends them to the others (history-sync.ts).
 */
import type { Hello, MemberRecord } from '../../ports.ts'
import type { EntryId, NodeId } from '../../raft/index.ts'

type Run = Pick<Hello, 'runId' | 'previousRunId'>

/** Maximum number of runs that are kept per member. */
export const MAX_RUNS = 8

export class MemberHistory {
  readonly #records = new Map<NodeId, MemberRecord>()
  /** The last hello of each member that was admitted. */
  readonly #admitted = new Map<NodeId, Hello>()
  /** The run of each member that was last checked again: once is enough. */
  readonly #doubted = new Map<NodeId, string>()
  /** Changes whenever the records change. */
  version = 0

  get records(): readonly MemberRecord[] {
    return [...this.#records.values()]
  }

  /** Members that have been admitted since this node started. */
  get connected(): Iterable<NodeId> {
    return this.#admitted.keys()
  }

  /** The run of a member that is, or was last, connected. */
  runOf(id: NodeId): string | undefined {
    return this.#admitted.get(id)?.runId
  }

  /** ID of the run in which the member stored its last known committed entry. */
  ranWith(id: NodeId): string | undefined {
    return this.#records.get(id)?.run
  }

  /** A snapshot: records are never changed, only replaced. */
  entries(): ReadonlyMap<NodeId, EntryId> {
    return new Map(this.records.map(({ id, entry }) => [id, entry]))
  }

  admitted(id: NodeId, hello: Hello): void {
    this.#admitted.set(id, hello)
  }

  /** Called by the leader: the member has stored the committed `entry`. `run` is given if the member is this node. */
  had(id: NodeId, entry: EntryId, run: Run | undefined = this.#admitted.get(id)): void {
    if (run === undefined) return
    const { runId, previousRunId } = run
    const runs = previousRunId === '' ? [] : [[previousRunId, runId] as const]
    this.#merge({ id, entry, run: runId, runs })
  }

  /**
   * Takes the leader's records. Returns the connected members that may be older copies according to them:
   * they must be checked again.
   */
  learn(records: readonly MemberRecord[]): readonly NodeId[] {
    return records.filter((record) => this.#merge(record) && this.#isDoubtful(record.id)).map(({ id }) => id)
  }

  /** Another run was started from the same data before, and has acknowledged entries to a leader. */
  isFork(id: NodeId, { runId, previousRunId }: Run): boolean {
    const runs = this.#records.get(id)?.runs ?? []
    return runs.some(([before, after]) => before === previousRunId && after !== runId)
  }

  /**
   * Whether a node that reports a loss may lack what it has acknowledged in `run`. An accepted loss does not cover what the node
   * has acknowledged since, in the run that accepted it or a later one: if that is missing, the data is an older copy. A run
   * cannot lack what it has acknowledged itself: such a hello was sent before.
   */
  mayLack(id: NodeId, { runId, mayHaveLost, lossRun }: Hello, run: string | undefined): boolean {
    if (mayHaveLost !== true) return false
    if (run === undefined || run === runId || lossRun === undefined) return true
    return !isSince(this.#records.get(id)?.runs ?? [], run, lossRun)
  }

  /** Only members count: ids are never used again. */
  keep(isMember: (id: NodeId) => boolean): void {
    for (const map of [this.#records, this.#admitted, this.#doubted]) {
      for (const id of map.keys()) if (!isMember(id)) map.delete(id)
    }
  }

  #isDoubtful(id: NodeId): boolean {
    const hello = this.#admitted.get(id)
    const record = this.#records.get(id)
    if (hello === undefined || record === undefined || this.#doubted.get(id) === hello.runId) return false
    const isOlder =
      record.run !== hello.runId && !this.mayLack(id, hello, record.run) && lacks(hello.last, record.entry)
    if (!isOlder && !this.isFork(id, hello)) return false
    this.#doubted.set(id, hello.runId)
    return true
  }

  /** Returns false when the record has nothing new. */
  #merge(update: MemberRecord): boolean {
    const known = this.#records.get(update.id)
    const more = update.runs.filter(([, after]) => known?.runs.some(([, each]) => each === after) !== true)
    const runs = [...(known?.runs ?? []), ...more]
    const isLater = known === undefined || lacks(known.entry, update.entry) || isAgain(known, update, runs)
    if (!isLater && more.length === 0) return false
    const { id, entry, run } = isLater ? update : known
    this.#records.set(id, { id, entry, run, runs: runs.slice(-MAX_RUNS) })
    this.version++
    return true
  }
}

/** A later run has acknowledged the same entry again, because the one before had lost it. */
const isAgain = (known: MemberRecord, update: MemberRecord, runs: MemberRecord['runs']): boolean =>
  known.run !== update.run &&
  known.entry.index === update.entry.index &&
  known.entry.term === update.entry.term &&
  isSince(runs, update.run, known.run)

/** Whether `run` is `first`, or was started from the data of that run or of one after it. */
function isSince(runs: MemberRecord['runs'], run: string, first: string): boolean {
  let each: string | undefined = run
  // Damaged records could form a cycle.
  for (let steps = 0; each !== undefined && steps <= runs.length; steps++) {
    if (each === first) return true
    const current: string = each
    each = runs.find(([, after]) => after === current)?.[0]
  }
  return false
}

/**
 * Whether a log that ends with `last` cannot have the committed `entry`. Terms never fall along a log, and an entry of a
 * later term comes from a leader that had all that was committed; unless an operator has accepted a loss: then what
 * was committed before counts no more. Earlier versions do not always know the term: 0 proves nothing. COMPAT(wire, b806cff)
 */
export function lacks(last: EntryId, entry: EntryId): boolean {
  if (last.term === 0 && last.index > 0) return false
  return last.term < entry.term || (last.term === entry.term && last.index < entry.index)
}
