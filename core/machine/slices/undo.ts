/**
 * Undoes the changes of a slice's command that has failed. The slice writes directly to the state, so that it reads
 * and scans its own writes; each record is saved before its first change.
 */
import { Encoded } from '../../codec/index.ts'
import { type Keyspace, aboutAt, encodedAt, find, reinsert, remove } from '../keyspace/keyspace.ts'
import type { RecordView } from '../commands/result.ts'
import type { Run } from '../write.ts'

export class Undo {
  readonly #run: Run
  readonly #revision: number
  readonly #effects: number
  readonly #changes: number
  readonly #saved = new Map<Keyspace, Set<string>>()
  readonly #steps: (() => void)[] = []

  constructor(run: Run) {
    this.#run = run
    this.#revision = run.machine.revision
    this.#effects = run.effects
    this.#changes = run.changes?.length ?? 0
  }

  /** Call it before a key changes. */
  saveKey(space: Keyspace, key: string): void {
    const saved = this.#saved.get(space) ?? new Set()
    if (saved.has(key)) return
    this.#saved.set(space, saved.add(key))
    const record = copyOf(space, key)
    this.add(() => {
      const slot = find(space, key)
      if (slot >= 0) remove(space, slot)
      if (record !== undefined) reinsert(space, record.about, record.value)
    })
  }

  /** @param step undoes a change of something other than a key. */
  add(step: () => void): void {
    this.#steps.push(step)
  }

  rollBack(): void {
    const run = this.#run
    for (const step of this.#steps.toReversed()) step()
    run.machine.revision = this.#revision
    run.effects = this.#effects
    if (run.changes !== undefined) run.changes.length = this.#changes
  }
}

function copyOf(
  space: Keyspace,
  key: string,
): { readonly about: Omit<RecordView, 'value'>; readonly value: Encoded } | undefined {
  const slot = find(space, key)
  if (slot < 0) return undefined
  const { buffer, from, to } = encodedAt(space, slot)
  const bytes = Buffer.from(buffer.subarray(from, to))
  return { about: aboutAt(space, slot), value: new Encoded(bytes, 0, bytes.length) }
}
