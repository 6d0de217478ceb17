/**
 * Creates the indexes that a backup has and the cluster lacks. Those of slices that are not in force here are
 * skipped: no caller could query them.
 */
import type { Reader } from '../../codec/bytes.ts'
import { openEncoded } from '../../codec/index.ts'
import { INDEX, createIndex, indexIn } from '../indexes/indexes.ts'
import type { Machine } from '../machine.ts'
import type { IndexDefinition } from '../indexes/field-index.ts'
import type { RestorePlan } from './restore-plan.ts'
import { readRecord } from '../snapshot/frames.ts'

interface SavedIndex {
  readonly owner: string
  readonly name: string
  readonly definition: IndexDefinition
}

export class RestoredIndexes {
  readonly #machine: Machine
  readonly #plan: RestorePlan
  readonly #revision: number
  /** Were still being built when the backup was made: two keys may have the same index keys, which the new build finds. */
  readonly #unfinished: SavedIndex[] = []

  constructor(machine: Machine, plan: RestorePlan, revision: number) {
    this.#machine = machine
    this.#plan = plan
    this.#revision = revision
  }

  /** @param frame contains facts, which precede all keys: a unique index checks the keys that follow. */
  add(frame: Reader): void {
    if (this.#plan.prefix !== '') return
    const { active, indexes } = this.#machine
    const owners = new Set([...active.values()].map(({ name }) => name))
    while (frame.remaining > 0) {
      const { key, value } = readRecord(frame)
      if (!key.startsWith(INDEX)) continue
      const { building, ...definition } = indexIn(key, openEncoded(value.buffer, value.from, value.to))
      const id = key.slice(INDEX.length)
      const [owner, name] = [id.slice(0, id.indexOf('/')), id.slice(id.indexOf('/') + 1)]
      if (indexes.has(id) || !(owner in this.#plan.spaces) || !owners.has(owner)) continue
      if (building === undefined) this.#make({ owner, name, definition })
      else this.#unfinished.push({ owner, name, definition })
    }
  }

  /** Called when all keys have been restored. */
  finish(): void {
    for (const index of this.#unfinished) this.#make(index)
  }

  #make({ owner, name, definition }: SavedIndex): void {
    createIndex(this.#machine, owner, name, definition, this.#revision)
  }
}
