/**
 * Creates, builds and drops the indexes over the users' keys. An index finds keys by fields of their values, for
 * example the keys under `users/` by `email`. The encoded values of those fields are called an index key. A unique
 * index also refuses a write that would give two keys the same index key.
 *
 * Indexes are requested by slices (a slice is a plugin's part of the state machine), through
 * `core/machine/slices/slice.ts`. The slice is the index's owner, and the index's id is `OWNER/NAME`. The restore of a
 * backup can create indexes too.
 *
 * Only the definition of an index and the progress of its build are replicated. They are stored as a fact, which is a
 * key in a separate space that core keeps for itself. Each node derives the content of the index from the users' keys,
 * and derives it again after it has loaded a snapshot.
 *
 * A new unique index must first check the keys that already exist. That build runs in steps, one for each call of
 * `buildIndex`, and other writes go on between the steps. The index is "in force" once its fact has no build progress.
 * Until then it refuses no write and answers no query, because the build may still find a duplicate and drop the index.
 * An index that is not unique is in force at once.
 */
import { invalidArgument } from '../../base/arguments.ts'
import { MalformedError } from '../../codec/bytes.ts'
import { type Stored, compareKeys, openStored, storedOf } from '../../codec/index.ts'
import type { ConcordError } from '../../errors.ts'
import { removeFact, setEncodedFact } from '../fact.ts'
import { dueAt, find, keyAt, keysInOrder, scan } from '../keyspace/keyspace.ts'
import { GROUP, preloadKeys } from '../keyspace/preload.ts'
import type { Machine } from '../machine.ts'
import { type IndexDefinition, FieldIndex } from './field-index.ts'
import { setRules } from '../rules.ts'
import { uniqueIndexKeysOf } from './index-keys.ts'
import { encode } from '../slices/slice-space.ts'
import type { Undo } from '../slices/undo.ts'
import { type DecodedSlots, UniqueIndex } from './unique-index.ts'

/** The key of an index's fact is this prefix, followed by the index's id. */
export const INDEX = 'index/'

/** How far the build of a unique index has come. The build walks through the users' keys in order. */
interface Building {
  /**
   * In the stage `add`, the existing keys are added to the index's hash table. The stage `check` follows if the table
   * then has duplicates, which writes during the build can cause. It walks through the keys again to find such a pair.
   */
  readonly stage: 'add' | 'check'
  /** The last key that this stage has processed. Empty at the beginning of a walk. */
  readonly after: string
}

interface IndexFact extends IndexDefinition {
  readonly building?: Building | undefined
}

export interface Index {
  readonly definition: IndexDefinition
  /** The sorted list that queries read. */
  readonly list: FieldIndex
  /** The hash table that detects duplicates. Undefined unless the index is unique. */
  readonly unique: UniqueIndex | undefined
  building: Building | undefined
}

/** The result of one step of building. */
export type BuildStep =
  | { readonly state: 'building' | 'ready' }
  /** These two keys share an index key, so the index has been dropped. */
  | { readonly state: 'refused'; readonly keys: readonly [string, string] }

/**
 * Validates a definition that a slice has passed, and returns a copy of it. It has to be checked now. Otherwise an
 * invalid definition would make a later write or the load of a snapshot throw, when the command that created the index
 * can no longer be refused.
 *
 * @throws `INVALID_ARGUMENT`
 */
export function checkIndex(name: string, definition: IndexDefinition): IndexDefinition {
  const { prefix, paths, unique, multi } = Object(definition) as IndexDefinition
  if (typeof name === 'string' && !name.isWellFormed())
    throw invalidIndex('name', name, 'text without lone surrogates')
  if (typeof prefix !== 'string') throw invalidIndex('prefix', prefix, 'a string')
  if (!arePaths(paths)) throw invalidIndex('paths', paths, 'an array of arrays of field names')
  if (!isFlag(unique)) throw invalidIndex('unique', unique, 'a boolean')
  if (!isFlag(multi)) throw invalidIndex('multi', multi, 'a boolean')
  return openStored(storedOf(encode({ prefix, paths, unique, multi }))) as IndexDefinition
}

const invalidIndex = (field: string, input: unknown, expected: string): ConcordError =>
  invalidArgument(field, input, expected, { prefix: 'indexes.create', details: { field } })

const isFlag = (input: unknown): boolean => input === undefined || typeof input === 'boolean'

const arePaths = (input: unknown): boolean =>
  Array.isArray(input) &&
  Array.from(input).every(
    (path) =>
      Array.isArray(path) &&
      Array.from(path).every((name) => typeof name === 'string' || typeof name === 'number'),
  )

/**
 * Saves the present state of an index in `undo`, so that it can be put back if the slice's command fails. Call this
 * before an index is created, dropped, built or rebuilt.
 */
export function saveIndexForUndo(undo: Undo, machine: Machine, owner: string, name: string): void {
  const id = `${owner}/${name}`
  const index = machine.indexes.get(id)
  const [building, bound] = [index?.building, index?.unique?.bound]
  undo.saveKey(machine.facts, INDEX + id)
  undo.add(() => {
    if (index === undefined) {
      machine.indexes.delete(id)
      return registerIndexes(machine)
    }
    index.building = building
    if (index.unique !== undefined) index.unique.bound = bound
    setIndex(machine, id, index)
  })
}

/**
 * Creates an index, or replaces the index of that name. A unique index then needs a build, unless the users have no
 * keys.
 *
 * @param owner the slice that requests the index. Each slice has its own names.
 */
export function createIndex(
  machine: Machine,
  owner: string,
  name: string,
  definition: IndexDefinition,
  revision: number,
): void {
  const building: Building | undefined =
    definition.unique && machine.users.count > 0 ? { stage: 'add', after: '' } : undefined
  const id = `${owner}/${name}`
  addIndex(machine, id, definition, building)
  writeFact(machine, id, revision)
}

/** Returns whether the index existed. */
export function dropIndex(machine: Machine, owner: string, name: string): boolean {
  const id = `${owner}/${name}`
  if (!machine.indexes.delete(id)) return false
  removeFact(machine, INDEX + id)
  registerIndexes(machine)
  return true
}

/** Discards the index's sorted list, so that it is derived from the keys again. Returns whether the index exists. */
export function rebuildIndex(machine: Machine, owner: string, name: string): boolean {
  const id = `${owner}/${name}`
  const index = machine.indexes.get(id)
  if (index === undefined) return false
  machine.indexes.set(id, { ...index, list: new FieldIndex(index.definition) })
  registerIndexes(machine)
  return true
}

/** Frees the entries of all indexes, and keeps their definitions. Call this when the users' keys have been freed. */
export function emptyIndexes(machine: Machine): void {
  for (const [id, { definition, building }] of Array.from(machine.indexes))
    addIndex(machine, id, definition, building)
}

export function dropIndexesOf(machine: Machine, owner: string): void {
  for (const id of machine.indexes.keys()) {
    if (id.startsWith(`${owner}/`)) dropIndex(machine, owner, id.slice(owner.length + 1))
  }
}

/**
 * Does one step of the build of a unique index, which processes up to `max` keys. Returns undefined if the index does
 * not exist.
 */
export function buildIndex(
  machine: Machine,
  owner: string,
  name: string,
  max: number,
  revision: number,
  undo: Undo,
): BuildStep | undefined {
  const id = `${owner}/${name}`
  const index = machine.indexes.get(id)
  if (index === undefined) return undefined
  const { unique, building } = index
  if (unique === undefined || building === undefined) return { state: 'ready' }
  const { users, clusterTime } = machine
  const { prefix } = index.definition
  const isFirst = building.after === ''
  const isResolved = building.stage === 'check' && unique.duplicates === 0
  const keys = isResolved ? [] : keysInOrder(users, isFirst ? prefix : building.after, isFirst, max)
  let last = building.after
  const added: number[] = []
  undo.add(() => unique.takeBack(users, added))
  for (const [at, key] of keys.entries()) {
    if (at % GROUP === 0) preloadKeys(users, keys, at)
    if (!key.startsWith(prefix)) break
    const slot = find(users, key)
    last = key
    if (building.stage === 'add') {
      unique.add(users, slot)
      unique.bound = key
      added.push(slot)
    }
    // Look for a duplicate after each key, not at the end of the step. Adding a key takes time in proportion to the
    // number of keys with the same index key, so a step with many duplicates would be slow. A key whose TTL has ended
    // is no reason to refuse the index.
    const duplicateSlot =
      unique.duplicates === 0 || dueAt(users, slot, clusterTime) ? -1 : unique.other(users, slot, clusterTime)
    if (duplicateSlot < 0) continue
    dropIndex(machine, owner, name)
    return { state: 'refused', keys: inOrder(key, keyAt(users, duplicateSlot)) }
  }
  const hasMore = keys.length === max && last === keys.at(-1)
  if (!hasMore) unique.bound = undefined
  if (hasMore) index.building = { stage: building.stage, after: last }
  else index.building = unique.duplicates === 0 ? undefined : { stage: 'check', after: '' }
  writeFact(machine, id, revision)
  registerIndexes(machine)
  return { state: index.building === undefined ? 'ready' : 'building' }
}

/**
 * Checks the unique indexes that are in force. For each index that is violated, yields the first two keys that share an
 * index key. Yields nothing unless the state is damaged.
 */
export function* duplicateKeys(
  machine: Machine,
): Generator<{ readonly index: string; readonly keys: readonly [string, string] }, void, undefined> {
  const { users, clusterTime } = machine
  for (const [id, { unique, building, definition }] of machine.indexes) {
    if (unique === undefined || building !== undefined) continue
    for (const { key } of scan(users, { prefix: definition.prefix })) {
      const slot = find(users, key)
      const duplicateSlot = unique.other(users, slot, clusterTime)
      if (duplicateSlot < 0) continue
      yield { index: nameIn(id), keys: [key, keyAt(users, duplicateSlot)] }
      break
    }
  }
}

/** Restores an index from a fact of a snapshot, before the keys are loaded. Throws `MalformedError`. */
export function restoreIndex(machine: Machine, fact: string, value: Stored): void {
  const { building, ...definition } = indexIn(fact, openStored(value))
  addIndex(machine, fact.slice(INDEX.length), definition, building)
}

/** Checks that the decoded value of a fact describes an index, and returns it. Throws `MalformedError`. */
export function indexIn(fact: string, value: unknown): IndexFact {
  const index = value as IndexFact
  const isSound =
    typeof index.prefix === 'string' &&
    Array.isArray(index.paths) &&
    index.paths.every((path) => Array.isArray(path)) &&
    isFlag(index.unique) &&
    isFlag(index.multi)
  if (!isSound) throw new MalformedError(`an invalid fact: ${fact}`, 0)
  return index
}

function addIndex(
  machine: Machine,
  id: string,
  definition: IndexDefinition,
  building: Building | undefined,
): void {
  const bound = building?.stage === 'add' ? building.after : undefined
  const index: Index = {
    definition,
    list: new FieldIndex(definition),
    unique: definition.unique ? new UniqueIndex(definition, bound) : undefined,
    building,
  }
  setIndex(machine, id, index)
}

function setIndex(machine: Machine, id: string, index: Index): void {
  // Keep the indexes sorted by id, which is the order that loading their facts from a snapshot gives. The order must be
  // the same on every node. Slices can see it, and it decides in which order a write removes the expired keys that
  // still hold its index keys.
  const all = [...machine.indexes, [id, index] as const].toSorted(([a], [b]) => compareKeys(a, b))
  machine.indexes.clear()
  for (const [indexId, sortedIndex] of all) machine.indexes.set(indexId, sortedIndex)
  registerIndexes(machine)
}

/** Stores the index's definition and build progress in its fact. */
function writeFact(machine: Machine, id: string, revision: number): void {
  const { definition, building } = machine.indexes.get(id)!
  const { prefix, paths, unique, multi } = definition
  const fact: IndexFact = { prefix, paths, unique, multi, ...(building !== undefined && { building }) }
  setEncodedFact(machine, INDEX + id, encode(fact), revision)
}

/**
 * Connects the indexes to the write path, after any index has changed. The users' space notifies all indexes when a key
 * is added, set or removed. The unique indexes in force also become rules, which `apply` checks before a write.
 */
function registerIndexes(machine: Machine): void {
  const all = [...machine.indexes]
  for (const [, { unique, building }] of all) {
    if (unique !== undefined) unique.isInForce = building === undefined
  }
  const derived = all.flatMap(([, { list, unique }]) => (unique === undefined ? [list] : [unique, list]))
  machine.users.derived = derived.length === 0 ? undefined : derived
  const uniques = all.flatMap(([id, { unique, building }]) =>
    unique === undefined || building !== undefined ? [] : [[nameIn(id), unique] as const],
  )
  setRules(machine, { uniques })
}

/** Returns the sorted list of an index. Returns undefined if the index does not exist, or is not in force yet. */
export function indexOf(machine: Machine, owner: string, name: string): FieldIndex | undefined {
  const index = machine.indexes.get(`${owner}/${name}`)
  return index?.building === undefined ? index?.list : undefined
}

/** A value that a unique index allows only once. */
interface UniqueValue {
  /** Tells it from the other values of all indexes. */
  readonly id: string
  /** The key that has this value now. */
  readonly owner: string | undefined
}

/**
 * Returns the unique values that a put of `value` to `key` would take.
 *
 * @throws if the value cannot be encoded.
 */
export function uniqueValuesOf({ indexes, users }: Machine, key: string, value: unknown): UniqueValue[] {
  const values: UniqueValue[] = []
  for (const [id, { unique, definition }] of indexes) {
    if (unique === undefined || !key.startsWith(definition.prefix)) continue
    const decoded: DecodedSlots = new Map()
    for (const indexKey of uniqueIndexKeysOf(encode(value), definition)) {
      const slot = unique.owner(users, indexKey, decoded, () => true)
      values.push({ id: `${id} ${indexKey}`, owner: slot < 0 ? undefined : keyAt(users, slot) })
    }
  }
  return values
}

/** The indexes of one slice. */
export const indexesOf = (
  machine: Machine,
  owner: string,
): (IndexDefinition & { readonly name: string; readonly isReady: boolean })[] =>
  [...machine.indexes]
    .filter(([id]) => id.startsWith(`${owner}/`))
    .map(([id, { definition, building }]) => ({
      name: nameIn(id),
      prefix: definition.prefix,
      // Copy the paths. If a plugin changed the index's own paths, the index would no longer match its entries.
      paths: definition.paths.map((path) => path.slice()),
      unique: definition.unique,
      multi: definition.multi,
      isReady: building === undefined,
    }))

const inOrder = (a: string, b: string): readonly [string, string] => (compareKeys(a, b) < 0 ? [a, b] : [b, a])

const nameIn = (id: string): string => id.slice(id.indexOf('/') + 1)
