/**
 * Reads a plugin's "space", which is the plugin's own set of replicated keys. All reads use this node's copy of the
 * state (`log.machine`), in one of two ways:
 * - The functions in `local` are synchronous. They return what this node has now, which may be behind the cluster.
 * - `entry` and `scan` first wait for a "read point": the moment when this node's copy is as fresh as the call's
 *   `consistency` and `minRevision` demand.
 *
 * A key whose time to live has run out stays in the state until a command in the replicated log deletes it. Until then
 * the key is "due", and reads must hide it. Expiry is measured in "cluster time", the clock that all members share
 * through the log.
 */
import type { Entry, Key, Revision } from '../../../core/api/types.ts'
import { checkKey, openStored } from '../../../core/codec/index.ts'
import { AbortError } from '../../../core/errors.ts'
import {
  type Keyspace,
  dueAt,
  find,
  memoryUseOfSpace,
  noUse,
  openAt,
  pluginSpace,
  recordAt,
  revisionAt,
  scan,
} from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { stoppedError } from '../../node/state-errors.ts'
import { type Call, checkLocalRead } from '../../calls/options/call-options.ts'
import { readPointOf } from '../../calls/access/deferred-check.ts'
import { toEntry } from '../../calls/read/results.ts'
import type { PluginSpace } from '../context-types.ts'
import { checkRange } from './scan-options.ts'
import type { ScanOptions } from './slice.ts'

/** The number of keys that an asynchronous scan reads in one step. */
const SCAN_STEP = 256

export class SpaceReads {
  readonly local: PluginSpace['local']
  readonly #plugin: string
  readonly #log: () => ReplicatedLog

  constructor(plugin: string, log: () => ReplicatedLog) {
    this.#plugin = plugin
    this.#log = log
    this.local = {
      get: <T>(key: Key, options?: unknown, collection?: unknown) => {
        checkLocalRead(options, collection)
        return this.#valueNow(checkKey(key), this.#eventually()) as T | undefined
      },
      revision: (key: Key) => this.#revisionNow(checkKey(key), this.#eventually()),
      storeRevision: () => this.#running().machine.revision,
      memory: () => {
        const space = this.keyspace()
        const { bytes, heapBytes } = space === undefined ? noUse() : memoryUseOfSpace(space)
        return { usedBytes: bytes, heapUsedBytes: heapBytes, ...this.#running().memory.statusForPlugins() }
      },
      scan: <T>(options?: ScanOptions) => this.#scanNow<T>(checkRange(options)),
    }
  }

  /** The plugin's keyspace; undefined until its first write. */
  keyspace(): Keyspace | undefined {
    return pluginSpace(this.#log().machine, this.#plugin)
  }

  /**
   * Reads one key, with its metadata. If the key is due, the read first deletes it through the log, so that the expiry
   * is recorded before the caller learns of it. In two cases the key is only hidden, and not deleted: the read is
   * `eventual`, or the log accepts no writes.
   *
   * @param mayLackData lets an `eventual` read go ahead on a node that has no data yet.
   */
  async entry(key: Key, call: Call, mayLackData: boolean): Promise<Entry | undefined> {
    if (mayLackData && acceptsAnyState(call)) return this.#entryNow(key, this.#eventually())
    const { clusterTime } = await readPointOf(this.#log(), call)
    // This is a loop because the key may be written again during `expireDue`, and then be due again.
    while (call.consistency !== 'eventual' && this.#isDue(key, clusterTime)) {
      if (this.#log().isReadOnly === true) break
      await this.#log().expireDue([{ space: this.keyspace()!.id, key }], call)
    }
    return this.#entryNow(key, clusterTime)
  }

  #isDue(key: Key, clusterTime: number): boolean {
    const space = this.keyspace()
    const slot = space === undefined ? -1 : find(space, key)
    return slot !== -1 && dueAt(space!, slot, clusterTime)
  }

  /**
   * Yields the keys in a range, with their values. It reads `SCAN_STEP` keys at a time, and lets other work run in
   * between. So it is not a snapshot: later steps can see writes that were made during the scan.
   *
   * @param mayLackData as for `entry`.
   */
  async *scan<T>(
    options: ScanOptions,
    call: Call,
    mayLackData: boolean,
  ): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    const isLocal = mayLackData && acceptsAnyState(call)
    const point = isLocal ? undefined : await readPointOf(this.#log(), call)
    let { after } = options
    let left = options.limit ?? Infinity
    while (left > 0) {
      if (call.signal?.aborted === true) throw new AbortError(call.signal.reason, 'not-applied')
      const limit = Math.min(left, SCAN_STEP)
      const page = [...this.#scanNow<T>({ ...options, after, limit }, point?.clusterTime)]
      yield* page
      if (page.length < limit) return
      left -= page.length
      after = page.at(-1)?.key
      await this.#log().pause()
    }
  }

  /** Returns the log, or throws if the node has stopped. */
  #running(): ReplicatedLog {
    const log = this.#log()
    if (log.isStopped) throw stoppedError(log.stopCause)
    return log
  }

  /** Returns the current cluster time as far as this node knows it, without asking another member. */
  #eventually(): number {
    return this.#running().clusterTimeNow()
  }

  #valueNow(key: Key, clusterTime: number): unknown {
    const space = this.keyspace()
    const slot = visibleIn(space, key, clusterTime)
    return space === undefined || slot === -1 ? undefined : openAt(space, slot)
  }

  #revisionNow(key: Key, clusterTime: number): Revision {
    const space = this.keyspace()
    const slot = visibleIn(space, key, clusterTime)
    return space === undefined || slot === -1 ? 0 : revisionAt(space, slot)
  }

  #entryNow(key: Key, clusterTime: number): Entry | undefined {
    const space = this.keyspace()
    const slot = visibleIn(space, key, clusterTime)
    if (space === undefined || slot === -1) return undefined
    const record = recordAt(space, slot)
    return toEntry(record, clusterTime, openStored(record.value))
  }

  /**
   * Yields the keys in a range, with their values, from this node's current state. Leaves out due keys.
   *
   * @param readAt the cluster time of the read point. If it is later than this node's own estimate of the cluster time,
   *   it decides which keys are due.
   */
  *#scanNow<T>(options: ScanOptions, readAt = 0): Generator<{ key: Key; value: T }, void, undefined> {
    const space = this.keyspace()
    if (space === undefined) return
    const clusterTime = Math.max(readAt, this.#eventually())
    for (const { key, value } of scan(space, options, clusterTime))
      yield { key, value: openStored(value) as T }
  }
}

const acceptsAnyState = (call: Call): boolean => call.consistency === 'eventual' && call.minRevision === 0

/** Returns the key's slot, which is its position in the space's table. Returns -1 if the key is absent or due. */
function visibleIn(space: Keyspace | undefined, key: Key, clusterTime: number): number {
  const slot = space === undefined ? -1 : find(space, key)
  return space === undefined || slot === -1 || dueAt(space, slot, clusterTime) ? -1 : slot
}
