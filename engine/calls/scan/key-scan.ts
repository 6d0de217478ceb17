/**
 * Scans a consistent view of the keys for operations that read many and return few, in steps of a few milliseconds that
 * yield to other work (scan-step.ts).
 */
import { TimeSlice } from '../../../core/base/time.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import { STEP_MS } from '../read-steps.ts'
import { type Call, throwIfAborted } from '../call-options.ts'
import type { Admitted } from '../admission.ts'
import { IdleRelease } from './open-readers.ts'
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
import type { Backend } from '../operation.ts'
import { admitRange, isInRange } from '../read.ts'
import type { ReadMemory } from '../read-memory.ts'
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
  readonly #check: () => Call
  readonly #range: KeyRange
  readonly #pick: (record: ScannedRecord) => T | undefined
  #opening: Promise<{ readonly call: Call; readonly clusterTime: number }> | undefined
  #admitted: Admitted | undefined
  #idle: IdleRelease | undefined
  #pageBytes = 0
  #checkSteps = 0
  /** False once the `read` taps rule the index out. */
  #mayUseIndex = true
  revision: Revision | undefined
  clusterTime: number | undefined
  found: Scan<T>['found']

  /** @param check makes the call; its errors are thrown by `opened`, or by the first page. */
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

  /** Allocates nothing until the first page is requested. */
  async #open(): Promise<{ readonly call: Call; readonly clusterTime: number }> {
    const call = this.#check()
    const { admitted, clusterTime } = await admitRange(this.#parts, this.#range, call)
    this.#admitted = admitted
    this.#parts.onAdmitted?.(admitted)
    return { call, clusterTime }
  }

  sees(key: Key): boolean {
    if (this.#admitted === undefined) return false
    this.#idle?.used()
    this.#admitted = this.#parts.admission.recheck(this.#admitted)
    return this.#admitted.request.visible?.(key) !== false
  }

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
    const pause = (): Promise<void> => slice.next().then(() => throwIfAborted(call))
    const begun = await this.#begin(clusterTime, slice, pause)
    if (begun === undefined) return undefined
    const { view, step } = begun
    try {
      for (;;) {
        // A small result never waits: the loop over another stream may need it to go on.
        const { needsBudget } = step
        const room = needsBudget ? memory?.wait(PAGE_BYTES) : undefined
        if (room !== undefined) await room
        const hasBudget = needsBudget || (memory as ReadMemory | undefined)?.hasRoom(PAGE_BYTES) !== false
        this.#admitted = admission.recheck(this.#admitted!)
        const before = memory?.bytes ?? 0
        const page = step.take(view, this.#admitted, hasBudget)
        if (page.length > 0) this.#pageBytes = (memory?.bytes ?? 0) - before
        // Once everything has been found, a slow or abandoned reader holds no resources.
        if (step.isLast) view.close()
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
   * Opens the view to read; undefined when no keys are wanted. The generator, which a slow reader keeps alive, must reference
   * nothing else of the state, which may be replaced.
   */
  async #begin(
    clusterTime: number,
    slice: TimeSlice,
    pause: () => Promise<void>,
  ): Promise<{ readonly view: View; readonly step: ScanStep<T> } | undefined> {
    const { log, admission, iterators } = this.#parts
    const { prefix, from, after, limit = Infinity } = this.#range
    let index = this.#index()
    while (index !== undefined && !(index.catchUp(log.machine.users) && this.#checkIndex(index, slice))) {
      await pause()
      index = this.#index()
    }
    // Nothing is awaited until the view is open, so the keys cannot change after the index was up to date.
    const found = index && this.#lookUp(index)
    this.revision = log.machine.revision
    this.clusterTime = clusterTime
    if (limit <= 0) return undefined
    const start = found === undefined ? this.#startOfLast() : undefined
    const view = openView(log.machine, { prefix, from: start ?? from, after, budget: iterators })
    try {
      const keys = found === undefined ? this.#listedKeys() : await this.#keysOf(index!, found, pause)
      return { view, step: new ScanStep(slice, admission, this.#range, this.#pick, clusterTime, keys) }
    } catch (error) {
      view.close()
      throw error
    }
  }

  /** Continues the check of the index until the time is used up. True if this caller sees its fields as they are stored. */
  #checkIndex(index: FieldIndex, slice: TimeSlice): boolean {
    const { log, admission } = this.#parts
    if (!admission.hasReadHooks || !admission.readTaps.concernsPrefix(index.definition.prefix)) return true
    const { request } = this.#admitted!
    const check = indexCheckOf(index, request)
    for (;;) {
      const verdict = check.step(log.machine, admission.readTaps, request)
      if (verdict === 'sound') return true
      this.#mayUseIndex =
        verdict === 'pending' && ++this.#checkSteps < maxCheckSteps(log.machine, index.definition)
      if (!this.#mayUseIndex || slice.isOver) return false
    }
  }

  /** Undefined if the range has no list of keys. */
  #listedKeys(): SortedKeys | undefined {
    if (this.#range.keys === undefined) return undefined
    return readerOf([...new Set(this.#range.keys)].sort(compareKeys))
  }

  async #keysOf(
    index: FieldIndex,
    { entries }: FoundEntries,
    pause: () => Promise<void>,
  ): Promise<SortedKeys> {
    const { last } = this.#range
    if (last === undefined) return KeyRuns.of(index, entries, pause)
    const runs = await KeyRuns.of(index, entries, pause, 'descending')
    const keys = await runs.take(last + 1, (key) => isInRange(key, this.#range), pause)
    this.found = keys.length > last ? 'more' : 'all'
    return readerOf(keys.slice(0, last).reverse())
  }

  /** Undefined if the whole range is wanted. */
  #startOfLast(): Key | undefined {
    const { last } = this.#range
    if (last === undefined) return undefined
    const start = startOfLast(this.#parts.log.machine.users, this.#range, last)
    this.found = start === undefined ? 'all' : 'more'
    return start
  }

  /** Undefined if the index does not exist, is not built on this node, has been replaced, or has failed its check. */
  #index(): FieldIndex | undefined {
    const { log, plugin } = this.#parts
    const { index } = this.#range
    const found = index && indexOf(log.machine, plugin, index.name)
    const isCurrent = index?.definition === undefined || isSameIndex(index.definition, found?.definition)
    return this.#mayUseIndex && isCurrent && found?.isBuilt === true ? found : undefined
  }

  #lookUp(index: FieldIndex): FoundEntries | undefined {
    const { members, some } = this.#range.index!
    const { last } = this.#range
    const ranges = indexRanges(index.definition, members, this.#range)
    // One key more shows whether there are more.
    const found = last === undefined ? index.find({ ranges, some }) : index.findLast(ranges, last + 1)
    this.found = found && (found.hasMore ? 'more' : 'all')
    return found
  }
}

function readerOf(sorted: readonly Key[]): SortedKeys {
  const keys = sorted.values()
  return { next: () => keys.next().value }
}

type Indexed = Pick<IndexDefinition, 'prefix' | 'paths' | 'multi'>

export const isSameIndex = (one: Indexed, other: Indexed | undefined): boolean =>
  other !== undefined &&
  one.prefix === other.prefix &&
  one.multi === other.multi &&
  JSON.stringify(one.paths) === JSON.stringify(other.paths)
