/**
 * Creates, drops and rebuilds indexes in the same way on every node.
 *
 * All nodes must agree on which indexes exist, so each such change is a command in the replicated log. This file is the
 * plugin's "slice": the code that every node runs to apply these commands. It changes `space`, the plugin's own part of
 * the replicated state. Once an index exists, Concord's core keeps it up to date as keys are written.
 *
 * A unique index forbids two keys to have the same values in the indexed fields. Before it is enforced, it has to be
 * filled with the existing keys. Doing that in one command would block all writes for too long, so indexing.ts sends a
 * series of `build` commands. If one of them finds two keys with the same values, the index is removed.
 */
import type {
  ApplyMeta,
  IndexDefinition,
  IndexStep,
  Slice,
  SliceIndexes,
  SliceSpace,
} from '../../../engine/plugin.ts'
import { shownDefinition } from './definition.ts'

export type IndexCommand =
  | { readonly do: 'create'; readonly name: string; readonly definition: IndexDefinition }
  | { readonly do: 'drop' | 'rebuild'; readonly name: string }
  /** Adds the next `keys` existing keys to a unique index. */
  | { readonly do: 'build'; readonly name: string; readonly keys: number }

/**
 * The result of a command. `there` means that the index already exists with the same definition. `absent` means that no
 * index has the name. A `build` command returns an `IndexStep`, whose state is `building`, `ready`, or `refused` if it
 * found a duplicate value.
 */
export type IndexAnswer =
  | { readonly state: 'created' | 'there' | 'dropped' | 'rebuilt' | 'absent' }
  /** An index with this name exists, but has the different `definition` given here. */
  | { readonly state: 'other'; readonly definition: IndexDefinition }
  | { readonly state: 'full'; readonly max: number }
  /** This version does not support the command. */
  | { readonly state: 'unknown' }
  | IndexStep

/** Maximum number of indexes: each of them slows down every write below its prefix. */
const MAX_INDEXES = 64
/** Maximum number of keys that one `build` command adds. That many take about 2 ms, during which other writes wait. */
const MAX_STEP_KEYS = 2000

/**
 * When a duplicate value makes the build of a unique index fail, the two conflicting keys are stored in `space` under
 * this key. The call of `indexes.create` reads them from there for its error message. It cannot rely on the answer to
 * the `build` command, because another node may have sent that command.
 */
export const refusedKey = (name: string): string => `refused/${name}`

export const slice: Slice<IndexCommand, IndexAnswer> = {
  version: 1,
  apply(space: SliceSpace & { readonly indexes: SliceIndexes }, command: IndexCommand, _meta: ApplyMeta) {
    if (!isCommand(command)) return { state: 'unknown' }
    const { indexes } = space
    const { name } = command
    const existingIndex = indexes.list().find((index) => index.name === name)
    switch (command.do) {
      case 'create':
        return create(space, command, existingIndex)
      case 'drop':
        space.delete(refusedKey(name))
        return { state: indexes.drop(name) ? 'dropped' : 'absent' }
      case 'rebuild':
        return { state: indexes.rebuild(name) ? 'rebuilt' : 'absent' }
      case 'build':
        return build(space, name, command.keys)
      default:
        return { state: 'unknown' }
    }
  },
}

function create(
  space: SliceSpace & { readonly indexes: SliceIndexes },
  { name, definition }: IndexCommand & { readonly do: 'create' },
  existingIndex: IndexDefinition | undefined,
): IndexAnswer {
  if (!isDefinition(definition)) return { state: 'unknown' }
  if (existingIndex !== undefined) {
    const { prefix, paths, unique, multi } = existingIndex
    const isSame = shownDefinition(existingIndex) === shownDefinition(definition)
    return isSame ? { state: 'there' } : { state: 'other', definition: { prefix, paths, unique, multi } }
  }
  if (space.indexes.list().length >= MAX_INDEXES) return { state: 'full', max: MAX_INDEXES }
  space.delete(refusedKey(name))
  space.indexes.create(name, definition)
  return { state: 'created' }
}

function build(
  space: SliceSpace & { readonly indexes: SliceIndexes },
  name: string,
  keys: number,
): IndexAnswer {
  const step = space.indexes.build(name, Math.min(keys, MAX_STEP_KEYS))
  if (step?.state === 'refused') space.put(refusedKey(name), step.keys)
  return step ?? { state: 'absent' }
}

/** Checks the shape of a command, because a later version of Concord may send commands with other fields. */
function isCommand(command: unknown): command is IndexCommand {
  const { name, keys = 1 } = Object(command) as { readonly name?: unknown; readonly keys?: unknown }
  return typeof name === 'string' && name !== '' && Number.isSafeInteger(keys) && (keys as number) > 0
}

function isDefinition(input: unknown): input is IndexDefinition {
  const { prefix, paths, unique, multi } = Object(input) as Partial<Record<keyof IndexDefinition, unknown>>
  const isPath = (path: unknown): boolean =>
    Array.isArray(path) && path.every((name) => typeof name === 'string')
  return (
    typeof prefix === 'string' &&
    Array.isArray(paths) &&
    paths.length > 0 &&
    paths.every(isPath) &&
    typeof unique === 'boolean' &&
    typeof multi === 'boolean'
  )
}
