/**
 * Slices: deterministic commands of plugins over their own space. The code is local; its name and version are
 * replicated. A node that lacks the code, or has a lower version, stops instead of continuing without it, unless the slice
 * is unused (unused-slices.ts).
 *
 * A command in which the slice throws is undone and refused (slice-failure.ts). So is one from which it returns before
 * it has finished: its later effects would be outside of the log, and different on every node.
 */
import { discardPromise } from '../../base/guards.ts'
import { openStored } from '../../codec/index.ts'
import { messageOf } from '../../errors.ts'
import type { Command } from '../commands/command.ts'
import {
  type BuildStep,
  buildIndex,
  checkIndex,
  createIndex,
  dropIndex,
  indexesOf,
  rebuildIndex,
  saveIndexForUndo,
} from '../indexes/indexes.ts'
import type { Keyspace, ScanOptions } from '../keyspace/keyspace.ts'
import type { ActiveSlice, Machine } from '../machine.ts'
import type { IndexDefinition } from '../indexes/field-index.ts'
import type { Refused, SliceDone } from '../commands/result.ts'
import { Failed, InvalidResult, type SliceRun, checkRunning, runSliceCode } from './slice-failure.ts'
import { OwnKeys, type SliceSpace, checkValue, usersKeys } from './slice-space.ts'
import { Undo } from './undo.ts'
import { UnsupportedByThisNode } from '../unsupported.ts'
import { isUnused } from './unused-slices.ts'
import type { Run } from '../write.ts'

/** Everything that a command may know of its environment; the same on every node. */
export interface SliceMeta {
  readonly index: number
  /** Revision of the store before this command. */
  readonly revision: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly actor: string | undefined
  /** Version of the slice that wrote the command: may be below the one that is in force. */
  readonly version: number
  /** Absent if the slice has none. */
  readonly settings?: unknown
}

export interface Slice {
  readonly name: string
  /** The highest version of state and commands that this code supports; it supports all earlier ones. */
  readonly version: number
  /** The version in which it becomes active, unless a command needs a higher one. Default: `version`. */
  readonly baseVersion?: number | undefined
  /** The cluster is raised to this apply version before the slice is activated. */
  readonly applyVersion?: number | undefined
  /** Logs the unknown options of a scan. `more` names the options that this kind of scan has besides its range. */
  checkScan?(options: object | undefined, more?: readonly string[]): void
  /** Set by `unmarkedSlice`, whose result has no code. */
  readonly unmarkedSettings?: string | undefined
  apply(space: SliceSpace & { readonly indexes: SliceIndexes }, command: never, meta: SliceMeta): unknown
  /** Called when `meta.settings` take effect. */
  configure?(space: SliceSpace & { readonly indexes: SliceIndexes }, meta: SliceMeta): unknown
  /** `change` only sees the changes of users' keys that start with this, or with one of these. Default: of all. */
  readonly prefix?: string | readonly string[] | undefined
  /** `change` and `check` are right with values that a plugin transforms. `apply` does not depend on it. */
  readonly storedValues?: boolean | undefined
  /** Sees each change of a user's key before it is made. Returns why the whole command is refused, or undefined. */
  change?(space: DerivedSpace, change: SeenChange, meta: SliceMeta): unknown
  /** Sees each change of a command again, after `change` has accepted all of them. Returns the same as `change`. */
  check?(space: DerivedSpace, change: SeenChange, meta: SliceMeta): unknown
}

/** The slice's own keys while it observes a change. Its writes are discarded when the command is refused. */
export type DerivedSpace = Omit<SliceSpace, 'scan'>

/** One change of a user's key. Values are copies, decoded on access. */
export interface SeenChange {
  /** `touch` only changes the deadline. `expire` cannot be refused. */
  readonly type: 'put' | 'touch' | 'delete' | 'expire'
  readonly key: string
  /** Undefined when the key was absent. */
  readonly previous: unknown
  /** Undefined when the key is removed. */
  readonly value: unknown
}

/** Ordered indexes of the users' keys that the machine maintains for a slice. Names are local to the slice. */
export interface SliceIndexes {
  list(): readonly (IndexDefinition & { readonly name: string; readonly isReady: boolean })[]
  /** Replaces an index with that name. */
  create(name: string, definition: IndexDefinition): void
  drop(name: string): boolean
  /** Each node builds its sorted list again. */
  rebuild(name: string): boolean
  /** Adds up to `keys` more of the keys that are older than a unique index to it. Undefined when no index has that name. */
  build(name: string, keys: number): BuildStep | undefined
}

/** Throws `UnsupportedByThisNode`, naming the slice, unless this node has it at `version` or above. */
export function requireSlice(machine: Machine, name: string, version: number): Slice {
  const slice = machine.slices.get(name)
  if (slice !== undefined && slice.version >= version) return slice
  throw new UnsupportedByThisNode({
    kind: 'slice',
    name,
    found: `version ${version}`,
    supported: slice === undefined ? 'no such slice' : `versions up to ${slice.version}`,
  })
}

/** Like `requireSlice`, but undefined if this node does not have the slice, and can do without it. */
export function sliceCodeOf(machine: Machine, active: ActiveSlice): Slice | undefined {
  if (!machine.slices.has(active.name) && isUnused(machine, active)) return undefined
  return requireSlice(machine, active.name, active.version)
}

/** Runs one command of an active slice. All its changes have one revision. */
export function runSlice(
  run: Run,
  space: Keyspace,
  active: ActiveSlice,
  command: Command & { readonly kind: 'slice' },
): SliceDone | Refused {
  const slice = requireSlice(run.machine, active.name, Math.max(active.version, command.version))
  run.machine.calledSlices.add(active.name)
  const meta = metaOf(run, active, command.version)
  const given = openStored(command.body) as never
  return runOrUndo(run, space, active.name, 'apply', (own) => slice.apply(own, given, meta))
}

/** Calls the slice's `configure`, if it has one, with the settings of `active`. Returns the refusal if it fails. */
export function runConfigure(run: Run, space: Keyspace, active: ActiveSlice): Refused | undefined {
  const slice = sliceCodeOf(run.machine, active)
  if (slice?.configure === undefined) return undefined
  const meta = metaOf(run, active, active.version)
  const done = runOrUndo(run, space, active.name, 'configure', (own) => slice.configure!(own, meta))
  return 'refused' in done ? done : undefined
}

export function metaOf(
  { machine, entry, header }: Run,
  { settings }: ActiveSlice,
  version: number,
): SliceMeta {
  const meta: { -readonly [Field in keyof SliceMeta]: SliceMeta[Field] } = {
    index: entry.index,
    revision: machine.revision,
    clusterTime: machine.clusterTime,
    wallTime: entry.wallTime,
    actor: header.actor,
    version,
  }
  if (settings !== undefined) meta.settings = settings.value
  return meta
}

function runOrUndo(
  run: Run,
  space: Keyspace,
  name: string,
  step: 'apply' | 'configure',
  code: (own: CommandSpace) => unknown,
): SliceDone | Refused {
  const undo = new Undo(run)
  const done = runSliceCode(run, name, step, undefined, (sliceRun) => {
    const answer = checkAnswer(code(commandSpace(run, space, sliceRun, undo)))
    return { answer, revision: run.machine.revision }
  })
  if (!(done instanceof Failed)) return done
  undo.rollBack()
  return done.refusal
}

type CommandSpace = SliceSpace & { readonly indexes: SliceIndexes }

/** Its functions work without `this`. They are all made at once: that takes less time than reading three lazy fields. */
function commandSpace(run: Run, space: Keyspace, sliceRun: SliceRun, undo: Undo): CommandSpace {
  const keys = new OwnKeys(run, space, sliceRun, undo)
  return {
    get: <T>(key: string) => keys.get(key) as T | undefined,
    ttlMs: (key) => keys.ttlMs(key),
    put: (key, value, options) => keys.put(key, value, options),
    delete: (key) => keys.delete(key),
    scan: <T>(options?: ScanOptions) => keys.scan(options) as Iterable<{ key: string; value: T }>,
    users: usersKeys(run.machine, sliceRun),
    indexes: sliceIndexes(run, sliceRun, undo, keys.revision),
  }
}

/** The answer of a slice must be a value, like its input, because the caller may be on another node. */
function checkAnswer(answer: unknown): unknown {
  if (answer === undefined) return undefined
  if (discardPromise(answer)) throw new InvalidResult('returned a promise; it must be synchronous')
  try {
    checkValue(answer)
  } catch (cause) {
    throw new InvalidResult(`returned something that is not a value: ${messageOf(cause)}`, { cause })
  }
  return answer
}

function sliceIndexes(run: Run, sliceRun: SliceRun, undo: Undo, revision: number): SliceIndexes {
  const { machine } = run
  const { slice } = sliceRun
  const prepare = (name: string): void => {
    checkRunning(sliceRun)
    saveIndexForUndo(undo, machine, slice, name)
  }
  const changed = <T>(result: T): T => {
    run.effects++
    machine.revision = revision
    return result
  }
  return {
    list: () => indexesOf(machine, slice),
    create: (name, definition) => {
      const checked = checkIndex(name, definition)
      prepare(name)
      changed(createIndex(machine, slice, name, checked, revision))
    },
    drop: (name) => {
      prepare(name)
      return dropIndex(machine, slice, name) && changed(true)
    },
    rebuild: (name) => {
      prepare(name)
      return rebuildIndex(machine, slice, name)
    },
    build: (name, keys) => {
      prepare(name)
      const step = buildIndex(machine, slice, name, keys, revision, undo)
      return step === undefined ? undefined : changed(step)
    },
  }
}
