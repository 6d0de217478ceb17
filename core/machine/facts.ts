/**
 * Core's own facts, stored as keys of a space of their own: `setting/NAME`, `space/NAME` (the id of a plugin's
 * space), `slice/NAME` (the active version), `slice-settings/NAME` and `index/SLICE/NAME`. The machine has a copy of
 * them that is fast to read; this file keeps the two consistent, and creates the copy after a load.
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

/** Throws `UnsupportedByThisNode` when this node does not support one of them; then nothing has changed. */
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

/** Creates the space of a plugin, at `revision`. Throws `UnsupportedByThisNode` if it marks a slice as used that this node lacks. */
export function makeSpace(machine: Machine, name: string, revision: number): Keyspace {
  const id = FIRST_PLUGIN_SPACE + machine.spaceIds.size
  setFact(machine, SPACE + name, id, revision)
  const space = addSpace(machine, name, id)
  for (const active of machine.active.values()) sliceCodeOf(machine, active)
  return space
}

/** Throws `UnsupportedByThisNode` when this node lacks the slice; then nothing has changed. */
export function activateSlice(machine: Machine, space: number, slice: ActiveSlice, revision: number): void {
  const { name, version, settings } = slice
  sliceCodeOf(machine, slice)
  machine.active.set(space, slice)
  machine.retiredSlices.delete(name)
  setFact(machine, SLICE + name, version, revision)
  if (settings !== undefined) setFact(machine, SLICE_SETTINGS + name, settings.text, revision)
  observeChanges(machine)
}

/** Its space and keys stay; its indexes and settings are dropped. */
export function retireSlice(machine: Machine, name: string): void {
  machine.active.delete(machine.spaceIds.get(name)!)
  machine.retiredSlices.add(name)
  removeFact(machine, SLICE + name)
  if (find(machine.facts, SLICE_SETTINGS + name) >= 0) removeFact(machine, SLICE_SETTINGS + name)
  dropIndexesOf(machine, name)
  observeChanges(machine)
}

/**
 * Restores the settings. Comes first in a load: other facts of a newer version may look damaged to this one. Throws
 * `UnsupportedByThisNode` for a setting or a kind of fact that this node does not know.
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
  named.sort(([, a], [, b]) => a - b)
  for (const [at, [name, id]] of named.entries()) {
    if (id !== FIRST_PLUGIN_SPACE + at) throw malformed(SPACE + name)
    addSpace(machine, name, id)
  }
}

/** Restores slices and indexes. Throws `UnsupportedByThisNode` for a slice that this node lacks. */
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
