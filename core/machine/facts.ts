/**
 * Keeps the store's own configuration in the "machine", the replicated state. Each piece of configuration is called a
 * "fact", and is stored as a key in `machine.facts`. So snapshots include the facts like any other keys, and so does
 * the hash with which nodes compare their states.
 *
 * The facts are:
 * - `setting/NAME`: the value of a setting of the cluster.
 * - `space/NAME`: the id of a plugin's space, which is a separate set of keys.
 * - `slice/NAME`: the version of an active slice. A slice is a plugin's part of the state machine.
 * - `slice-settings/NAME`: the settings of that slice, as JSON text.
 * - `index/SLICE/NAME`: an index that the slice has created. indexes/indexes.ts maintains these facts.
 *
 * For fast reading, the machine also has a copy of the facts in fields such as `settings`, `spaceIds` and `active`.
 * Each function that changes a fact updates the copy too. The `restore…` functions rebuild the copy when a snapshot is
 * loaded.
 *
 * A slice is "active" while the cluster runs it. A node that lacks its code could not reach the same state as the other
 * nodes. So this file calls `sliceCodeOf` as a check, which throws `UnsupportedByThisNode` in that case. The exception
 * is a slice that runs only for its own commands, and has had none yet (slices/unused-slices.ts).
 */
import type { Stored } from '../codec/index.ts'
import { MalformedError } from '../codec/bytes.ts'
import { removeFact, setFact } from './fact.ts'
import { INDEX, dropIndexesOf, restoreIndex } from './indexes/indexes.ts'
import { type Keyspace, createKeyspace, find, openAt, scan } from './keyspace/keyspace.ts'
import { type ActiveSlice, type Machine, FIRST_PLUGIN_SPACE } from './machine.ts'
import { DEFAULT_SETTINGS, type Settings, changeSettings } from './settings.ts'
import { observeChanges } from './slices/slice-observer.ts'
import { parseSettings } from './slices/slice-settings.ts'
import { sliceCodeOf } from './slices/slice.ts'
import { UnsupportedByThisNode } from './unsupported.ts'

const SETTING = 'setting/'
const SPACE = 'space/'
const SLICE = 'slice/'
const SLICE_SETTINGS = 'slice-settings/'
const KINDS = [SETTING, SPACE, SLICE, SLICE_SETTINGS, 'index/']

/**
 * Changes the given settings. Throws `UnsupportedByThisNode`, and changes nothing, if this node does not support one of
 * the settings.
 */
export function setSettings(
  machine: Machine,
  values: Readonly<Record<string, Stored>>,
  revision: number,
): void {
  const settings = changeSettings(machine.settings, values)
  machine.settings = settings
  for (const name of Object.keys(values))
    setFact(machine, SETTING + name, settings[name as keyof Settings], revision)
}

/**
 * Creates the space of a plugin, at `revision`, with the next free id.
 *
 * A node can do without the code of some slices until their first use. That use is recorded by creating a space, an
 * empty one named `$used/NAME`. From then on, every node needs that slice's code. So this function checks the active
 * slices again, and throws `UnsupportedByThisNode` if this node lacks code that it now needs.
 */
export function makeSpace(machine: Machine, name: string, revision: number): Keyspace {
  const id = FIRST_PLUGIN_SPACE + machine.spaceIds.size
  setFact(machine, SPACE + name, id, revision)
  const space = addSpace(machine, name, id)
  for (const active of machine.active.values()) sliceCodeOf(machine, active)
  return space
}

/**
 * Makes a slice active, or updates its version and settings. Throws `UnsupportedByThisNode`, and changes nothing, if
 * this node needs the slice's code and lacks it.
 */
export function activateSlice(machine: Machine, space: number, slice: ActiveSlice, revision: number): void {
  const { name, version, settings } = slice
  sliceCodeOf(machine, slice)
  machine.active.set(space, slice)
  machine.retiredSlices.delete(name)
  setFact(machine, SLICE + name, version, revision)
  if (settings !== undefined) setFact(machine, SLICE_SETTINGS + name, settings.text, revision)
  observeChanges(machine)
}

/** Makes an active slice inactive. The slice's space and keys stay, but its indexes and settings are dropped. */
export function retireSlice(machine: Machine, name: string): void {
  machine.active.delete(machine.spaceIds.get(name)!)
  machine.retiredSlices.add(name)
  removeFact(machine, SLICE + name)
  if (find(machine.facts, SLICE_SETTINGS + name) >= 0) removeFact(machine, SLICE_SETTINGS + name)
  dropIndexesOf(machine, name)
  observeChanges(machine)
}

/**
 * Restores the settings from the facts. Throws `UnsupportedByThisNode` for a setting or a kind of fact that this node
 * does not know.
 *
 * Call this before the other `restore…` functions. Given a snapshot from a newer version of Concord, those functions
 * might report damaged facts, when the real problem is that this node is too old.
 */
export function restoreSettings(machine: Machine): void {
  const values: [name: string, value: Stored][] = []
  for (const { key, value } of scan(machine.facts, { prefix: SETTING }))
    values.push([key.slice(SETTING.length), value])
  machine.settings = changeSettings(DEFAULT_SETTINGS, Object.fromEntries(values))
  for (const { key } of scan(machine.facts)) {
    if (KINDS.some((kind) => key.startsWith(kind))) continue
    const lack = { name: 'fact', found: JSON.stringify(key), supported: KINDS.join(', ') }
    throw new UnsupportedByThisNode({ kind: 'snapshot', ...lack })
  }
}

/**
 * Creates the spaces that the facts name, so that their keys can be loaded. Throws `MalformedError` for facts that
 * this file would not have written.
 */
export function restoreSpaces(machine: Machine): void {
  const named: [name: string, id: number][] = []
  for (const { key, value } of scan(machine.facts, { prefix: SPACE })) {
    if (typeof value !== 'number') throw malformed(key)
    named.push([key.slice(SPACE.length), value])
  }
  // `makeSpace` assigns consecutive ids, so a gap or a repeated id means that the facts are damaged.
  named.sort(([, a], [, b]) => a - b)
  for (const [at, [name, id]] of named.entries()) {
    if (id !== FIRST_PLUGIN_SPACE + at) throw malformed(SPACE + name)
    addSpace(machine, name, id)
  }
}

/**
 * Restores the active slices and the indexes. Call this after `restoreSpaces`, because each slice needs its space.
 * Throws `UnsupportedByThisNode` if this node needs a slice's code and lacks it.
 */
export function restoreFacts(machine: Machine): void {
  for (const { key, value } of scan(machine.facts)) {
    if (key.startsWith(SLICE)) restoreSlice(machine, key, value)
    else if (key.startsWith(INDEX)) restoreIndex(machine, key, value)
  }
  observeChanges(machine)
}

function restoreSlice(machine: Machine, key: string, version: Stored): void {
  const name = key.slice(SLICE.length)
  const space = machine.spaceIds.get(name)
  if (typeof version !== 'number' || space === undefined) throw malformed(key)
  const slot = find(machine.facts, SLICE_SETTINGS + name)
  const settings = slot < 0 ? {} : { settings: parseSettings(String(openAt(machine.facts, slot))) }
  const slice = { name, version, ...settings }
  sliceCodeOf(machine, slice)
  machine.active.set(space, slice)
}

function addSpace(machine: Machine, name: string, id: number): Keyspace {
  const space = createKeyspace(id)
  machine.spaceIds.set(name, id)
  machine.spaces.set(id, space)
  return space
}

const malformed = (fact: string) => new MalformedError(`an invalid fact: ${fact}`, 0)
