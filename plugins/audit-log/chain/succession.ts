/**
 * Prevents a false alarm of tampering when a node is replaced by a node with the same name and an empty disk.
 *
 * The replicated store holds two records about each node's audit log, under the node's name. The "anchor" is the
 * sequence number and hash of a recent entry. The "key record" lists the signing keys, each with the first entry that
 * it signed. A replacement node begins a new log at entry 1. If its predecessor's anchor names entry 500, the new log
 * would seem to have lost entries. So the predecessor's records have to be deleted.
 *
 * The two nodes are told apart by their incarnation, an id that changes whenever a node starts without its earlier
 * data. A record is deleted only if both of these conditions hold:
 * - The record names another incarnation. So if someone merely deletes a node's log, the anchor stays and shows it.
 * - Entry 1 of the log names the current incarnation. So if the new node continues its predecessor's log, that log is
 *   still compared with its anchor.
 */
import type { Context } from '../../../engine/plugin.ts'
import { oldestFirst } from '../reader/read-log.ts'
import { ANCHORS, type StoredAnchor } from './anchors.ts'
import { KEY_USES, type KeyUse } from './key-record.ts'

export interface SuccessionParts {
  readonly dir: string
  /**
   * The node's current incarnation. Undefined if the log is meant to outlive the node's data, as with a node in memory
   * that writes its log to a configured directory. No record is deleted then.
   */
  readonly incarnation: string | undefined
  /** Resolves when all entries so far are in the files, or cannot be written. */
  readonly written: () => Promise<void>
  /** Writes the predecessor's last anchor into the new log, so that a trace of it remains. */
  readonly record: (previous: StoredAnchor) => Promise<void>
}

export class Succession {
  readonly #ctx: Pick<Context, 'space' | 'node' | 'log'>
  readonly #parts: SuccessionParts
  #isDone = false
  #dropping: Promise<void> | undefined

  constructor(ctx: Pick<Context, 'space' | 'node' | 'log'>, parts: SuccessionParts) {
    this.#ctx = ctx
    this.#parts = parts
  }

  /**
   * Deletes the predecessor's records, if there are any. Await this before you read the anchor or the key record.
   * Concurrent calls share one attempt. Rejects if the store does not respond, and the caller then has to try again.
   */
  async dropPredecessor(): Promise<void> {
    if (this.#isDone || this.#parts.incarnation === undefined) return
    await (this.#dropping ??= this.#dropRecords().finally(() => (this.#dropping = undefined)))
  }

  async #dropRecords(): Promise<void> {
    const { space, node, log } = this.#ctx
    const { incarnation, written, record } = this.#parts
    const [anchor, uses] = await Promise.all([
      space.get<StoredAnchor>(ANCHORS + node.id),
      space.get<readonly KeyUse[]>(KEY_USES + node.id),
    ])
    // Tells whether a record names another incarnation. The original format of the records has no such field. Such a
    // record may belong to the current incarnation, so it is kept.
    const isOfOther = (storedRecord: { readonly incarnation?: string | undefined } | undefined): boolean =>
      (storedRecord?.incarnation ?? incarnation) !== incarnation
    if (isOfOther(anchor) || isOfOther(uses?.at(-1))) {
      await written()
      const first = await this.#firstEntry()
      // The log is empty, because it cannot be written yet. Leave `#isDone` false, so that the next call checks again.
      if (first === undefined) return
      if (first.seq === 1 && first.incarnation === incarnation) {
        if (isOfOther(anchor)) {
          log.warn(
            { previous: anchor },
            'this node is a new incarnation, and its audit log begins a new chain',
          )
          await record(anchor!)
          await space.delete(ANCHORS + node.id)
        }
        if (isOfOther(uses?.at(-1))) await space.delete(KEY_USES + node.id)
      }
    }
    this.#isDone = true
  }

  /**
   * Reads the oldest entry of the log, or returns undefined if there is none. The result has an incarnation only if the
   * entry is an `audit.start`, which a node writes when it opens the log.
   */
  async #firstEntry(): Promise<{ readonly seq: number; readonly incarnation: unknown } | undefined> {
    for await (const [firstLine] of oldestFirst(this.#parts.dir, {})) {
      if (firstLine === undefined) continue
      const { seq, operation, metadata } = firstLine.entry
      return { seq, incarnation: operation === 'audit.start' ? metadata?.['incarnation'] : undefined }
    }
    return undefined
  }
}
