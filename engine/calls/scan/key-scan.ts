/**
 * Implements `call.scan`, with which a plugin's operation, such as a query, reads many keys to return a few.
 *
 * A scan must show the store at one moment, and yet must not block the event loop. So it reads from a view, which keeps
 * the old version of any key that changes before the scan reaches it. It works in steps of a few milliseconds
 * (scan-step.ts). A step passes records (keys with their values) to the plugin's function `pick`. The results of one
 * step form a page, and the "reader" is the code that iterates over the pages.
 *
 * A scan has three phases:
 *
 * 1. `#open` has the caller admitted, which means authorized to read the range.
 * 2. `#begin` opens the view, and chooses the keys: those that an index finds, those that the range lists, or all keys
 *    in the range. An index is only a shortcut. If it cannot be used, the scan reads the range without it.
 * 3. The iterator yields the pages. Before each step, it checks that the caller is still authorized.
 *
 * The "range" is the plugin's description of the scan (`KeyRange`). Besides the bounds of the keys, it has options. For
 * example, `{ prefix: 'orders/', last: 10 }` reads only the ten highest keys under `orders/`.
 *
 * The "read budget" is the node's limit on the memory of results that await their readers. If the range has `memory`,
 * which is this call's account in that budget, the pages count against it, and the scan may have to wait for room.
 */
import { TimeSlice } from '../../../core/base/time.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import { STEP_MS } from '../read/read-steps.ts'
import { type Call, throwIfAborted } from '../options/call-options.ts'
import type { Admitted } from '../access/admission.ts'
import { IdleRelease } from './open-readers.ts'
import { checkHasValue, invalidArgument } from '../../../core/base/arguments.ts'
import { isOptionsObject } from '../../../core/base/guards.ts'
import type { KeyRange, Scan, ScannedRecord } from '../../../core/api/operations.ts'
import {
  type FoundEntries,
  type IndexDefinition,
  type FieldIndex,
  type View,
  indexOf,
  openView,
  startOfLast,
  indexRanges,
} from '../../../core/machine/index.ts'
import { indexCheckOf, maxCheckSteps } from './index-check.ts'
import { KeyRuns } from './key-runs.ts'
import type { Backend } from '../backend.ts'
import { admitRange } from '../read/read-range.ts'
import { isInRange } from '../read/due-keys.ts'
import type { ReadMemory } from '../../node/read-memory.ts'
import { PAGE_BYTES, ScanStep, type SortedKeys } from './scan-step.ts'
import type { Key, Revision } from '../../../core/api/types.ts'

export interface ScanParts extends Backend {
  /** The plugin whose indexes may be used. */
  readonly plugin: string
  /** Called when the caller is admitted to the range. */
  readonly onAdmitted?: (admitted: Admitted) => void
}

export class KeyScan<T> implements Scan<T> {
  readonly #parts: ScanParts
  /** Validates the options of the call, and returns the call. */
  readonly #check: () => Call
  readonly #range: KeyRange
  readonly #pick: (record: ScannedRecord) => T | undefined
  #opening: Promise<{ readonly call: Call; readonly clusterTime: number }> | undefined
  #admitted: Admitted | undefined
  /** Drops the view if the reader abandons the scan. Used only if the range has `releaseIdle`. */
  #idle: IdleRelease | undefined
  /** How many bytes of the read budget the most recent page holds. */
  #pageBytes = 0
  /** How many steps `#checkIndex` has taken without reaching a verdict. */
  #checkSteps = 0
  /** Becomes false if the check of the index (`#checkIndex`) fails, or takes too many steps. */
  #mayUseIndex = true
  revision: Revision | undefined
  clusterTime: number | undefined
  /**
   * `all` if the scan covers every matching key, and `more` if it leaves some out. It is set only if the scan uses an
   * index or has `range.last`.
   */
  found: Scan<T>['found']

  /** @param check validates and returns the call. Its errors are thrown by `opened`, or by the first page. */
  constructor(
    parts: ScanParts,
    check: () => Call,
    range: KeyRange,
    pick: (record: ScannedRecord) => T | undefined,
  ) {
    this.#parts = parts
    this.#check = check
    this.#range = range
    this.#pick = pick
  }

  async opened(): Promise<void> {
    this.#opening ??= this.#open()
    await this.#opening
  }

  /** Authorizes the caller. It does not open the view yet, so a scan whose pages are never requested holds no view. */
  async #open(): Promise<{ readonly call: Call; readonly clusterTime: number }> {
    const call = this.#check()
    checkBounds(this.#range)
    const { admitted, clusterTime } = await admitRange(this.#parts, this.#range, call)
    this.#admitted = admitted
    this.#parts.onAdmitted?.(admitted)
    return { call, clusterTime }
  }

  /** Whether the caller may still see this key. Throws if it has lost all access. Also resets the scan's idle time. */
  sees(key: Key): boolean {
    if (this.#admitted === undefined) return false
    this.#idle?.used()
    this.#admitted = this.#parts.admission.recheck(this.#admitted)
    return this.#admitted.request.visible?.(key) !== false
  }

  /** Returns the memory of the last page to the read budget. */
  releasePage(): void {
    this.#range.memory?.hold(-this.#pageBytes)
    this.#pageBytes = 0
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<readonly T[], undefined, undefined> {
    const { log, admission, clock } = this.#parts
    const { releaseIdle, memory } = this.#range
    this.#opening ??= this.#open()
    const { call, clusterTime } = await this.#opening
    const slice = new TimeSlice(clock, STEP_MS)
    const pause = (): Promise<void> => slice.nextOfJob().then(() => throwIfAborted(call))
    const begun = await this.#begin(clusterTime, slice, pause)
    if (begun === undefined) return undefined
    const { view, step } = begun
    try {
      for (;;) {
        // Wait for room in the read budget only if the previous step stopped at a record that did not fit. Waiting
        // before every step could deadlock. Suppose that stream A fills the budget, and the application awaits this
        // scan's small result before it reads on in A. The room would then never become free.
        const { needsBudget } = step
        const room = needsBudget ? memory?.wait(PAGE_BYTES) : undefined
        if (room !== undefined) await room
        // Whether the step may fill a whole page without asking the budget for each record. It may if the scan has just
        // been granted that room, if the room is free anyway, or if the scan does not count against the budget.
        const hasBudget = needsBudget || (memory as ReadMemory | undefined)?.hasRoom(PAGE_BYTES) !== false
        this.#admitted = admission.recheck(this.#admitted!)
        const before = memory?.bytes ?? 0
        const page = step.take(view, this.#admitted, hasBudget)
        if (page.length > 0) this.#pageBytes = (memory?.bytes ?? 0) - before
        // Close the view before the last page is yielded, so that a slow or absent reader does not keep it open.
        if (step.isLast) view.close()
        // A reader that stops asking for pages may have abandoned the scan. With `releaseIdle`, a timer then drops the
        // view to free memory (open-readers.ts). A client in another process (`isReadInPages`) gets no such timer,
        // because it may take any time over a page, and closes the scan when it gives up. Its view is marked instead,
        // so that it is kept as long as the memory quota allows.
        const seemsIdleInUse = (memory as ReadMemory | undefined)?.isReadInPages === true
        if (seemsIdleInUse) view.markReadInPages()
        else if (releaseIdle === true && !step.isLast) this.#idle ??= new IdleRelease(clock, view, log)
        if (page.length > 0) {
          this.#idle?.start()
          yield page
          this.releasePage()
          this.#idle?.stop()
        }
        if (step.isLast) return undefined
        await pause()
      }
    } finally {
      this.#idle?.stop()
      view.close()
    }
  }

  /**
   * Chooses the keys to read, and opens the view. Returns undefined if the limit allows no results.
   *
   * This is a separate method so that the generator does not hold its variables, such as the index. A slow reader keeps
   * the generator alive, and the index would then stay in memory even after a restore has replaced the node's state.
   */
  async #begin(
    clusterTime: number,
    slice: TimeSlice,
    pause: () => Promise<void>,
  ): Promise<{ readonly view: View; readonly step: ScanStep<T> } | undefined> {
    const { log, admission, iterators } = this.#parts
    const { prefix, from, after, limit = Infinity } = this.#range
    // Bring the index up to date, and check it. Both may take many steps. Look the index up again after each pause,
    // because it may have been dropped or replaced.
    let index = this.#index()
    while (index !== undefined && !(index.catchUp(log.machine.users) && this.#checkIndex(index, slice))) {
      await pause()
      index = this.#index()
    }
    // Do not await between here and `openView`. The index and the view must show the same state.
    const matches = index && this.#lookUp(index)
    this.revision = log.machine.revision
    this.clusterTime = clusterTime
    if (limit <= 0) return undefined
    const start = matches === undefined ? this.#startOfLast() : undefined
    const view = openView(log.machine, { prefix, from: start ?? from, after, budget: iterators })
    try {
      const keys = matches === undefined ? this.#listedKeys() : await this.#keysOf(index!, matches, pause)
      return { view, step: new ScanStep(slice, admission, this.#range, this.#pick, clusterTime, keys) }
    } catch (error) {
      view.close()
      throw error
    }
  }

  /**
   * Checks that the index is safe to use for this caller. The index holds stored values, but a plugin's `read` hook may
   * change what the caller sees. If a hook decrypts `city`, a look-up of 'Oslo' would miss keys. So the hooks must
   * leave the indexed fields as they are stored (index-check.ts). There are three outcomes:
   *
   * - The check has passed: returns true.
   * - The time slice is used up: returns false, and should be called again after a pause.
   * - The index must not be used: returns false, and clears `#mayUseIndex`.
   */
  #checkIndex(index: FieldIndex, slice: TimeSlice): boolean {
    const { log, admission } = this.#parts
    if (!admission.values.hasReadHooks || !admission.values.readTaps.concernsPrefix(index.definition.prefix))
      return true
    const { request } = this.#admitted!
    const check = indexCheckOf(index, request)
    for (;;) {
      const verdict = check.step(log.machine, admission.values.readTaps, request)
      if (verdict === 'sound') return true
      this.#mayUseIndex =
        verdict === 'pending' && ++this.#checkSteps < maxCheckSteps(log.machine, index.definition)
      if (!this.#mayUseIndex || slice.isOver) return false
    }
  }

  /** Returns the keys of `range.keys`, sorted and without duplicates. Undefined if the range has no such list. */
  #listedKeys(): SortedKeys | undefined {
    if (this.#range.keys === undefined) return undefined
    return readerOf([...new Set(this.#range.keys)].sort(compareKeys))
  }

  /**
   * Returns the keys of the index entries in ascending order. With `range.last`, returns only that many of the highest
   * keys in the range.
   */
  async #keysOf(
    index: FieldIndex,
    { entries }: FoundEntries,
    pause: () => Promise<void>,
  ): Promise<SortedKeys> {
    const { last } = this.#range
    if (last === undefined) return KeyRuns.of(index, entries, pause)
    const runs = await KeyRuns.of(index, entries, pause, 'descending')
    // Take one extra key, to learn whether there are more.
    const keys = await runs.take(last + 1, (key) => isInRange(key, this.#range), pause)
    this.found = keys.length > last ? 'more' : 'all'
    return readerOf(keys.slice(0, last).reverse())
  }

  /** Returns the key at which to begin in order to read the last `range.last` keys. Undefined: read the whole range. */
  #startOfLast(): Key | undefined {
    const { last } = this.#range
    if (last === undefined) return undefined
    const start = startOfLast(this.#parts.log.machine.users, this.#range, last)
    this.found = start === undefined ? 'all' : 'more'
    return start
  }

  /**
   * Returns the index that the range names, if it can be used. It cannot if it does not exist, is not built on this
   * node, has been replaced by another definition, or has failed its check.
   */
  #index(): FieldIndex | undefined {
    const { log, plugin } = this.#parts
    const { index } = this.#range
    const fieldIndex = index && indexOf(log.machine, plugin, index.name)
    const isCurrent = index?.definition === undefined || isSameIndex(index.definition, fieldIndex?.definition)
    return this.#mayUseIndex && isCurrent && fieldIndex?.isBuilt === true ? fieldIndex : undefined
  }

  /**
   * Searches the index, and returns the matching index entries, each of which stands for a key. Returns undefined if
   * there are too many to collect. The scan then does without the index.
   */
  #lookUp(index: FieldIndex): FoundEntries | undefined {
    // `members` lists the wanted values of the indexed fields, such as an age from 18 to 30. `some`, if given, limits
    // the search to about `some.max` matches.
    const { members, some } = this.#range.index!
    const { last } = this.#range
    // The index is a sorted list. Translate the wanted values into the sections of that list that contain them.
    const ranges = indexRanges(index.definition, members, this.#range)
    // With `last`, ask for one extra entry, to learn whether there are more.
    const matches = last === undefined ? index.find({ ranges, some }) : index.findLast(ranges, last + 1)
    this.found = matches && (matches.hasMore ? 'more' : 'all')
    return matches
  }
}

function readerOf(sorted: readonly Key[]): SortedKeys {
  const keys = sorted.values()
  return { next: () => keys.next().value }
}

type Indexed = Pick<IndexDefinition, 'prefix' | 'paths' | 'multi'>

export const isSameIndex = (index: Indexed, otherIndex: Indexed | undefined): boolean =>
  otherIndex !== undefined &&
  index.prefix === otherIndex.prefix &&
  index.multi === otherIndex.multi &&
  JSON.stringify(index.paths) === JSON.stringify(otherIndex.paths)

/** Refuses a bound that is named but has no value, because the scan would read more keys than the plugin meant. */
function checkBounds(range: unknown): void {
  const options = { code: 'INVALID_OPTION', prefix: 'scan', allowEmpty: true } as const
  if (!isOptionsObject(range)) throw invalidArgument('range', range, 'an object', options)
  for (const bound of ['prefix', 'from', 'to', 'keys']) checkHasValue(range, bound, options)
}
