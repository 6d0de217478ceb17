/**
 * Undoes the changes of a slice's command that has failed. The slice writes directly to the state, so that it reads
 * and scans its own writes; each record is saved before its first change.
 */
import { Encoded } from '../../codec/index.ts'
import { type Keyspace, find, rawAt, reinsert, remove } from '../keyspace/keyspace.ts'
import type { RawRecord } from '../keyspace/values.ts'
import type { Run } from '../write.ts'

interface SavedKey {
  readonly space: Keyspace
  readonly key: string
  /** Undefined if the key was absent. */
  readonly record: RawRecord | undefined
}

export class Undo {
  readonly #run: Run
  readonly #revision: number
  readonly #effects: number
  readonly #changes: number
  /** Most commands change one key, and nothing else. */
  #first: SavedKey | undefined
  /** What was saved after it, in order. */
  #later: (SavedKey | (() => void))[] | undefined
  #laterKeys: Map<Keyspace, Set<string>> | undefined

  constructor(run: Run) {
    this.#run = run
    this.#revision = run.machine.revision
    this.#effects = run.effects
    this.#changes = run.changes?.length ?? 0
  }

  /** Call it before a key changes. @param slot that of the key now, or -1. */
  saveKey(space: Keyspace, key: string, slot = find(space, key)): void {
    if (this.#first === undefined && this.#later === undefined) {
      this.#first = savedKey(space, key, slot)
      return
    }
    if (this.#first?.space === space && this.#first.key === key) return
    const keys = (this.#laterKeys ??= new Map()).get(space) ?? new Set<string>()
    if (keys.has(key)) return
    this.#laterKeys.set(space, keys.add(key))
    ;(this.#later ??= []).push(savedKey(space, key, slot))
  }

  /** @param step undoes a change of something other than a key. */
  add(step: () => void): void {
    ;(this.#later ??= []).push(step)
  }

  rollBack(): void {
    const run = this.#run
    for (const step of this.#later?.toReversed() ?? []) {
      if (typeof step === 'function') step()
      else restoreKey(step)
    }
    if (this.#first !== undefined) restoreKey(this.#first)
    run.machine.revision = this.#revision
    run.effects = this.#effects
    if (run.changes !== undefined) run.changes.length = this.#changes
  }
}

const savedKey = (space: Keyspace, key: string, slot: number): SavedKey => ({
  space,
  key,
  record: slot < 0 ? undefined : rawAt(space, slot),
})

function restoreKey({ space, key, record }: SavedKey): void {
  const slot = find(space, key)
  if (slot >= 0) remove(space, slot)
  if (record === undefined) return
  const { content } = record.envelope
  const bytes = typeof content === 'string' ? Buffer.from(content, 'latin1') : Buffer.from(content)
  reinsert(space, record, new Encoded(bytes, 0, bytes.length))
}
