/**
 * Succession: what happens to the records of a node when a new incarnation takes its name.
 *
 * The records in the store are kept by a node's name. A node with the same name and an empty disk is a new incarnation, whose
 * log begins a new chain: the anchor and the key record of its predecessor say nothing about that.
 *
 * They are dropped only if the first entry of the log names this incarnation, and they name another one. So a log that is
 * deleted under the same incarnation is still compared with its anchor, and so is one that a new incarnation continues.
 */
import type { Context } from '../../../engine/plugin.ts'
import { oldestFirst } from '../reader/read-log.ts'
import { ANCHORS, type StoredAnchor } from './anchors.ts'
import { KEY_USES, type KeyUse } from './key-record.ts'

export interface SuccessionParts {
  readonly dir: string
  /** Undefined if the log outlives the incarnations of its node. */
  readonly incarnation: string | undefined
  /** Resolves when all entries so far are in the files, or cannot be written. */
  readonly written: () => Promise<void>
  /** Records the last anchor of the previous chain in the log. */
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

  /** To be awaited before the records are read. Rejects if the store does not respond; the caller then has to try again. */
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
    // A record of the first format has no incarnation, and may be this one's.
    const isOfOther = (found: { readonly incarnation?: string | undefined } | undefined): boolean =>
      (found?.incarnation ?? incarnation) !== incarnation
    if (isOfOther(anchor) || isOfOther(uses?.at(-1))) {
      await written()
      const first = await this.#firstEntry()
      // The log cannot be written yet.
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

  async #firstEntry(): Promise<{ readonly seq: number; readonly incarnation: unknown } | undefined> {
    for await (const [found] of oldestFirst(this.#parts.dir, {})) {
      if (found === undefined) continue
      const { seq, operation, metadata } = found.entry
      return { seq, incarnation: operation === 'audit.start' ? metadata?.['incarnation'] : undefined }
    }
    return undefined
  }
}
