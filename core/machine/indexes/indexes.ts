/**
 * The indexes over the users' keys that slices have requested. The definition of an index is a fact, and so is the
 * build progress of a unique one; everything else is derived from the keys, and is built again after a load.
 *
 * An index is in force when its fact contains no build progress. Until then it refuses no write and answers no query,
 * because the build may still find two keys with the same index keys.
 */
import { invalidArgument } from '../../base/arguments.ts'
import { MalformedError } from '../../codec/bytes.ts'
import { type Stored, compareKeys, openStored, storedOf } from '../../codec/index.ts'
import type { ConcordError } from '../../errors.ts'
import { removeFact, setEncodedFact } from '../fact.ts'
import { dueAt, find, keyAt, keysInOrder, scan } from '../keyspace/keyspace.ts'
import type { Machine } from '../machine.ts'
import { type IndexDefinition, FieldIndex } from './field-index.ts'
import { setRules } from '../rules.ts'
import { encode } from '../slices/slice-space.ts'
import type { Undo } from '../slices/undo.ts'
import { UniqueIndex } from './unique-index.ts'

export const INDEX = 'index/'

/** Progress through the keys that are older than the index. */
interface Building {
  /**
   * `add`: the keys are added to the table. `check`: writes have given some keys the same index keys meanwhile, and the
   * build searches for such a pair.
   */
  readonly stage: 'add' | 'check'
  /** The last key that was processed. */
  readonly after: string
}

interface IndexFact extends IndexDefinition {
  readonly building?: Building | undefined
}

export interface Index {
  readonly definition: IndexDefinition
  readonly list: FieldIndex
  /** For a unique index. */
  readonly unique: UniqueIndex | undefined
  building: Building | undefined
}

/** The result of one step of building. */
export type BuildStep =
  | { readonly state: 'building' | 'ready' }
  /** Two keys have the same index keys. The index has been dropped. */
  | { readonly state: 'refused'; readonly keys: readonly [string, string] }

/**
 * Returns a copy of a definition that a slice has passed. A later write or load would fail on an invalid one, and no
 * command could be refused for that.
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

const invalidIndex = (field: string, found: unknown, expected: string): ConcordError =>
  invalidArgument(field, found, expected, { prefix: 'indexes.create', details: { field } })

const isFlag = (found: unknown): boolean => found === undefined || typeof found === 'boolean'

const arePaths = (found: unknown): boolean =>
  Array.isArray(found) &&
  Array.from(found).every(
    (path) =>
      Array.isArray(path) &&
      Array.from(path).every((name) => typeof name === 'string' || typeof name === 'number'),
  )

/** Call it before an index is created, dropped or built. */
export function saveIndexFor(undo: Undo, machine: Machine, owner: string, name: string): void {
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

/** @param owner the slice that requests it; names are local to a slice. */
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

export function rebuildIndex(machine: Machine, owner: string, name: string): boolean {
  const id = `${owner}/${name}`
  const index = machine.indexes.get(id)
  if (index === undefined) return false
  machine.indexes.set(id, { ...index, list: new FieldIndex(index.definition) })
  registerIndexes(machine)
  return true
}

export function dropIndexesOf(machine: Machine, owner: string): void {
  for (const id of machine.indexes.keys()) {
    if (id.startsWith(`${owner}/`)) dropIndex(machine, owner, id.slice(owner.length + 1))
  }
}

/** Processes up to `max` more of the keys that are older than the index. */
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
  for (const key of keys) {
    if (!key.startsWith(prefix)) break
    const slot = find(users, key)
    last = key
    if (building.stage === 'add') {
      unique.add(users, slot)
      unique.bound = key
      added.push(slot)
    }
    // Checked after each key: adding one takes time proportional to the number of keys with the same index keys.
    const other =
      unique.duplicates === 0 || dueAt(users, slot, clusterTime) ? -1 : unique.other(users, slot, clusterTime)
    if (other < 0) continue
    dropIndex(machine, owner, name)
    return { state: 'refused', keys: inOrder(key, keyAt(users, other)) }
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
 * For each unique index in force, the first two keys with the same index keys. There are none unless the state is
 * damaged.
 */
export function* duplicateKeys(
  machine: Machine,
): Generator<{ readonly index: string; readonly keys: readonly [string, string] }, void, undefined> {
  const { users, clusterTime } = machine
  for (const [id, { unique, building, definition }] of machine.indexes) {
    if (unique === undefined || building !== undefined) continue
    for (const { key } of scan(users, { prefix: definition.prefix })) {
      const slot = find(users, key)
      const other = unique.other(users, slot, clusterTime)
      if (other < 0) continue
      yield { index: nameIn(id), keys: [key, keyAt(users, other)] }
      break
    }
  }
}

/** Restores an index from a fact of a snapshot, before the keys are loaded. Throws `MalformedError`. */
export function restoreIndex(machine: Machine, fact: string, value: Stored): void {
  const { building, ...definition } = indexIn(fact, openStored(value))
  addIndex(machine, fact.slice(INDEX.length), definition, building)
}

/** @param value decoded. Throws `MalformedError`. */
export function indexIn(fact: string, value: unknown): IndexFact {
  const found = value as IndexFact
  const isSound =
    typeof found.prefix === 'string' &&
    Array.isArray(found.paths) &&
    found.paths.every((path) => Array.isArray(path)) &&
    isFlag(found.unique) &&
    isFlag(found.multi)
  if (!isSound) throw new MalformedError(`an invalid fact: ${fact}`, 0)
  return found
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
  // In the order of their facts, as after a load: slices see this order, and expired keys that block several indexes
  // are removed in it.
  const all = [...machine.indexes, [id, index] as const].toSorted(([a], [b]) => compareKeys(a, b))
  machine.indexes.clear()
  for (const [one, its] of all) machine.indexes.set(one, its)
  registerIndexes(machine)
}

function writeFact(machine: Machine, id: string, revision: number): void {
  const { definition, building } = machine.indexes.get(id)!
  const { prefix, paths, unique, multi } = definition
  const fact: IndexFact = { prefix, paths, unique, multi, ...(building !== undefined && { building }) }
  setEncodedFact(machine, INDEX + id, encode(fact), revision)
}

/** Registers all indexes with the keyspace, and those in force with the rules that `apply` checks. */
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

/** The sorted list of an index that is in force; undefined when there is none with that name. */
export function indexOf(machine: Machine, owner: string, name: string): FieldIndex | undefined {
  const index = machine.indexes.get(`${owner}/${name}`)
  return index?.building === undefined ? index?.list : undefined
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
      ...definition,
      isReady: building === undefined,
    }))

const inOrder = (a: string, b: string): readonly [string, string] => (compareKeys(a, b) < 0 ? [a, b] : [b, a])

const nameIn = (id: string): string => id.slice(id.indexOf('/') + 1)
