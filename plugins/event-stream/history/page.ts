/** Fills one page of a history. Its values pass the `read` taps, are counted, and have the form that `call.memory` keeps. */
import { isFromReadTap, type Key, type OperationCall, type Revision } from '../../../engine/plugin.ts'
import type { KeptKey } from '../keep/kept-key.ts'
import type { ChangeFacts } from './facts.ts'
import type { History, HistoryChange } from './types.ts'

/** A page takes no further change when its values have this size. */
export const PAGE_BYTES = 4 * 1024 * 1024

type Call = Pick<OperationCall, 'afterReadHooks' | 'memory'>

/** The fields that say where the page ends, and whether a kept version follows on from the logged changes. */
type KeptEnding = { readonly ending: Partial<History>; readonly hasVersions: boolean }

export class Page {
  readonly changes: HistoryChange[] = []
  readonly #call: Call
  readonly #key: Key
  readonly #limit: number
  #bytes = 0

  constructor(call: Call, key: Key, limit: number) {
    this.#call = call
    this.#key = key
    this.#limit = limit
  }

  /** Adds a change. Returns false if it belongs to the next page instead. */
  add({ type, revision, time, version, ...rest }: ChangeFacts, read: () => unknown, bytes: number): boolean {
    if (this.changes.length === this.#limit || this.#bytes >= PAGE_BYTES) return false
    // A removal has no value, and the change log may have omitted the value of a touch.
    const value = bytes > 0 ? this.#open(revision, read, bytes) : {}
    if (value === undefined) return false
    this.#bytes += bytes
    this.changes.push({ type, revision, time, version, ...value, ...rest })
    return true
  }

  /** Continues with the versions of `keep`, as `KeptKey.stretch` selects them. */
  addKept(keptKey: KeptKey | undefined, through: Revision, expected: Revision | undefined): KeptEnding {
    if (keptKey === undefined) return { ending: {}, hasVersions: false }
    const { versions, beforeGap } = keptKey.stretch(through, expected)
    const gap = beforeGap === undefined ? {} : { beforeGap }
    let reach: Pick<History, 'oldest'> | undefined
    for (const version of versions) {
      const { revision, change, uncompressedBytes } = version
      const read = (): unknown => keptKey.value(version)
      if (change === undefined) {
        const value = this.earliest(revision, read, uncompressedBytes)
        const hasVersions = reach !== undefined || value.earliest !== undefined
        return { ending: { ...reach, ...value, ...gap }, hasVersions }
      }
      const { previousRevision, seenAfter: _, ...facts } = change
      const isAdded = this.add({ ...facts, revision }, read, uncompressedBytes)
      if (!isAdded) return { ending: { ...reach, next: revision + 1 }, hasVersions: true }
      reach = { oldest: previousRevision || revision - 1 }
    }
    return { ending: { ...reach, ...gap }, hasVersions: reach !== undefined }
  }

  earliest(revision: Revision, read: () => unknown, bytes: number): Pick<History, 'earliest'> {
    const value = this.#open(revision, read, bytes)
    return value === undefined ? {} : { earliest: { revision, ...value } }
  }

  #open(revision: Revision, read: () => unknown, bytes: number): { readonly value: unknown } | undefined {
    const call = this.#call
    try {
      return {
        value: call.memory.keep(call.afterReadHooks({ key: this.#key, revision, value: read() }), bytes),
      }
    } catch (error) {
      // An old value that a `read` tap refuses, as after the rotation of a key, must not hide the newer changes.
      if (this.changes.length > 0 && isFromReadTap(error) && !error.retryable) return undefined
      throw error
    }
  }
}
