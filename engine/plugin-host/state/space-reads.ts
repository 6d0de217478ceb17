/** Reads a plugin's space from this node's state: at once, or with the consistency of a call. */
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
import { type Call, checkLocalRead } from '../../calls/call-options.ts'
import { readPointOf } from '../../calls/deferred-check.ts'
import { toEntry } from '../../calls/results.ts'
import type { PluginSpace } from '../context-types.ts'
import { type ScanCheck, checkRange } from './scan-options.ts'
import type { ScanOptions } from './slice.ts'

/** The number of keys that an asynchronous scan reads in one step. */
const SCAN_STEP = 256

export class SpaceReads {
  readonly local: PluginSpace['local']
  readonly #plugin: string
  readonly #log: () => ReplicatedLog

  constructor(plugin: string, log: () => ReplicatedLog, checkScan: ScanCheck | undefined) {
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
        return { usedBytes: bytes, heapUsedBytes: heapBytes, store: this.#running().status().memory }
      },
      scan: <T>(options?: ScanOptions) => {
        const range = checkRange(options)
        checkScan?.(options)
        return this.#scanNow<T>(range)
      },
    }
  }

  /** The plugin's keyspace; undefined until its first write. */
  keyspace(): Keyspace | undefined {
    return pluginSpace(this.#log().machine, this.#plugin)
  }

  async entry(key: Key, call: Call): Promise<Entry | undefined> {
    const { clusterTime } = await readPointOf(this.#log(), call)
    // Repeat, because the key may have been written during the wait, and be due again.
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

  async *scan<T>(options: ScanOptions, call: Call): AsyncGenerator<{ key: Key; value: T }, void, undefined> {
    // A local scan takes no read point, because even an eventual one waits while a new cluster has no state.
    const isLocal = call.consistency === 'eventual' && call.minRevision === 0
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

  #running(): ReplicatedLog {
    const log = this.#log()
    if (log.isStopped) throw stoppedError(log.stopCause)
    return log
  }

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

  *#scanNow<T>(options: ScanOptions, readAt = 0): Generator<{ key: Key; value: T }, void, undefined> {
    const space = this.keyspace()
    if (space === undefined) return
    const clusterTime = Math.max(readAt, this.#eventually())
    for (const { key, value } of scan(space, options, clusterTime))
      yield { key, value: openStored(value) as T }
  }
}

/** The slot of a key that exists and has not expired; -1 otherwise. */
function visibleIn(space: Keyspace | undefined, key: Key, clusterTime: number): number {
  const slot = space === undefined ? -1 : find(space, key)
  return space === undefined || slot === -1 || dueAt(space, slot, clusterTime) ? -1 : slot
}
