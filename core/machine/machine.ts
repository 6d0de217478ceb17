/**
 * Defines the machine, which is the whole replicated state as one object. This file creates and reads it. The same log
 * gives the same state on every node.
 *
 * Normally the machine changes through `apply`, one log entry at a time. There are other ways too. For example, loading
 * a snapshot fills a new machine, and the restore of a backup changes a copy, which then replaces the machine.
 *
 * Apart from a few numbers such as `revision`, all persistent state is in spaces, which are separate sets of keys. The
 * users' keys are one space, and a plugin can have its own. Core keeps its facts, such as the settings, in another
 * space, and the table of request ids in yet another. So views, the hash and the snapshot handle only one kind of
 * state. `settings`, `spaceIds` and `active` are a copy of the facts that is fast to read. `facts.ts` maintains it.
 *
 * A slice is a plugin's part of the state machine: code that runs on every node for the plugin's commands.
 */
import { memoryOf as memoryOfColumns } from './keyspace/columns.ts'
import { foldFloat, hashText } from './keyspace/hash.ts'
import type { Index } from './indexes/indexes.ts'
import { type Keyspace, createKeyspace, dueSlots, nextDueIn, recordAt } from './keyspace/keyspace.ts'
import type { Rules } from './rules.ts'
import { type Settings, DEFAULT_SETTINGS } from './settings.ts'
import type { SliceSettings } from './slices/slice-settings.ts'
import type { Slice } from './slices/slice.ts'

/** The users' keys. */
export const USERS = 0
/** Core's own facts: settings, spaces, and slices with their versions. */
export const FACTS = 1
/** Request ids and their results. */
export const REQUESTS = 2
/** The first id of a plugin's space. */
export const FIRST_PLUGIN_SPACE = 16

export interface ActiveSlice {
  readonly name: string
  readonly version: number
  /** Absent if the slice has never had any. */
  readonly settings?: SliceSettings | undefined
}

export interface Machine {
  /** Revision of the last change of the store. */
  revision: number
  /** clusterTime of the last entry, in ms; never decreases. */
  clusterTime: number
  wallTime: number
  appliedIndex: number
  appliedTerm: number
  /** All spaces by id, in the order in which they were created, including the three below. */
  readonly spaces: Map<number, Keyspace>
  readonly users: Keyspace
  readonly facts: Keyspace
  readonly requests: Keyspace
  settings: Settings
  /** A plugin's space by the plugin's name. */
  readonly spaceIds: Map<string, number>
  /** Slices that are part of the state, by the id of their space. */
  readonly active: Map<number, ActiveSlice>
  /** Indexes over the users' keys, by `SLICE/NAME`. */
  readonly indexes: Map<string, Index>
  /** Rules that `apply` checks before it changes users' keys; undefined when there are none. */
  rules: Rules | undefined
  /** The code of slices that this node has, by name. Not replicated. */
  readonly slices: ReadonlyMap<string, Slice>
  /** The results of `unmarkedSlice` that this node has, by name. Not replicated. */
  readonly unmarked: ReadonlyMap<string, Slice>
  /** Index of the last entry that retired a slice; 0 if none has since the state was loaded. Not replicated. */
  retiredIndex: number
  /** The slices that were retired since the state was loaded, and are not active again. Not replicated. */
  readonly retiredSlices: Set<string>
  /**
   * Set when a restore has taken its staged parts out of this machine: the hash from before. The machine can still be read,
   * but must get no entry, and must not be saved as a snapshot.
   */
  hashWithParts: string | undefined
  /** The slices that have run a command since the state was loaded. Not replicated. */
  readonly calledSlices: Set<string>
}

/** An empty machine at index 0. `slices`: the code of all slices that this node has. */
export function createMachine(slices: readonly Slice[] = []): Machine {
  const users = createKeyspace(USERS, { isLarge: true })
  const facts = createKeyspace(FACTS)
  // Each node removes expired request ids by itself, a few at a time, so all must choose the same ones.
  const requests = createKeyspace(REQUESTS, { ordersTies: true })
  return {
    revision: 0,
    clusterTime: 0,
    wallTime: 0,
    appliedIndex: 0,
    appliedTerm: 0,
    spaces: new Map([users, facts, requests].map((space) => [space.id, space])),
    users,
    facts,
    requests,
    settings: DEFAULT_SETTINGS,
    spaceIds: new Map(),
    active: new Map(),
    indexes: new Map(),
    rules: undefined,
    slices: byName(slices.filter((slice) => slice.unmarkedSettings === undefined)),
    unmarked: byName(slices.filter((slice) => slice.unmarkedSettings !== undefined)),
    retiredIndex: 0,
    retiredSlices: new Set(),
    hashWithParts: undefined,
    calledSlices: new Set(),
  }
}

const byName = (slices: readonly Slice[]): Map<string, Slice> =>
  new Map(slices.map((slice) => [slice.name, slice]))

/** Returns the space of the users' keys or of a plugin, or undefined if it does not exist. */
export function spaceOf(machine: Machine, id: number): Keyspace | undefined {
  if (id === USERS) return machine.users
  return id < FIRST_PLUGIN_SPACE ? undefined : machine.spaces.get(id)
}

/** The most that an envelope adds to a value: its first byte, and a length. The limit applies to the content. */
const ENVELOPE_BYTES = 5

/** Whether a value with an envelope of this size is over the limit. */
export const isTooLarge = (machine: Machine, bytes: number): boolean =>
  bytes - ENVELOPE_BYTES > machine.settings.valueBytes

/** The space of a plugin's keys; undefined until its `space` or `sliceRegister` command has been applied. */
export function pluginSpace(machine: Machine, name: string): Keyspace | undefined {
  const id = machine.spaceIds.get(name)
  return id === undefined ? undefined : machine.spaces.get(id)
}

/** False for the named spaces that core keeps for itself, such as `$history`. */
export const isPluginSpace = (name: string): boolean => !name.startsWith('$')

/** Undefined unless the slice of this plugin is part of the state. */
export function activeSlice(machine: Machine, name: string): ActiveSlice | undefined {
  const id = machine.spaceIds.get(name)
  return id === undefined ? undefined : machine.active.get(id)
}

/** The clusterTime at which the next key is due; Infinity when none expires. */
export function nextDue(machine: Machine): number {
  let next = Infinity
  for (const space of machine.spaces.values()) {
    if (space !== machine.requests) next = Math.min(next, nextDueIn(space))
  }
  return next
}

/** Up to `limit` keys due at `clusterTime`, for an `expire` command. The cost is proportional to their number. */
export function collectDue(
  machine: Machine,
  clusterTime: number,
  limit: number,
): { space: number; key: string }[] {
  const due: { space: number; key: string }[] = []
  for (const space of machine.spaces.values()) {
    if (space === machine.requests) continue
    for (const slot of dueSlots(space, clusterTime, limit - due.length)) {
      due.push({ space: space.id, key: recordAt(space, slot).key })
    }
    if (due.length >= limit) break
  }
  return due
}

/**
 * The memory that all spaces use for values and for the table of keys, and the part of it that the values use. The
 * cost is proportional to the number of spaces.
 */
export function memoryOf(machine: Machine): { readonly memoryBytes: number; readonly valueBytes: number } {
  let memoryBytes = 0
  let valueBytes = 0
  for (const { columns } of machine.spaces.values()) {
    const memory = memoryOfColumns(columns)
    memoryBytes += memory.memoryBytes
    valueBytes += memory.valueBytes
  }
  return { memoryBytes, valueBytes }
}

/** Hash of the whole state, in 16 hex digits: equal on every node at the same index. */
export const stateHash = (machine: Machine): string => machine.hashWithParts ?? hashOfContent(machine)

/** Like `stateHash`, without the parts that a restore has taken out. */
export function hashOfContent(machine: Machine): string {
  let a = 0
  let b = 0
  for (const space of machine.spaces.values()) {
    a = (a + space.hashA) | 0
    b = (b + space.hashB) | 0
  }
  const { revision, clusterTime, wallTime, appliedIndex, appliedTerm } = machine
  for (const number of [revision, clusterTime, wallTime, appliedIndex, appliedTerm]) {
    a = foldFloat(a, number)
    b = foldFloat(b, -1 - number)
  }
  return hashText(a, b)
}
