/** The definition of an index: the form for callers, its validation, and the form in the slice. */
import { describe, invalidArgument, type IndexDefinition } from '../../../core/plugin.ts'
import { isSamePath, namesIn, type Path } from '../values.ts'

/** An index to create, in the config or with `db.indexes.create`. */
export interface NewIndex {
  /** Unique name; 1 to 100 characters. */
  readonly name: string
  /** Indexes only keys that start with this; default all. A query uses the index if its own `prefix` starts with this one. */
  readonly prefix?: string | undefined
  /** The indexed field of the values. */
  readonly path?: Path | undefined
  /** 1 to 8 indexed fields, instead of `path`: queries can use the first, the first two, and so on. */
  readonly paths?: readonly Path[] | undefined
  /**
   * No two keys may have the same value in this index. Missing fields, null, arrays and objects are not checked.
   * One command can exchange the values of two keys. Default false.
   */
  readonly unique?: boolean | undefined
  /**
   * The field is a list, and each of its items is indexed: see the operator `has`. Only with one path. Default false.
   */
  readonly multi?: boolean | undefined
}

const MAX_PATHS = 8
const MAX_NAME_LENGTH = 100
const MAX_PREFIX_BYTES = 1024

/** @throws `INVALID_ARGUMENT` */
export function readDefinition({
  prefix = '',
  path,
  paths,
  unique = false,
  multi = false,
}: Omit<NewIndex, 'name'>): IndexDefinition {
  if ((path === undefined) === (paths === undefined)) {
    const found = path === undefined ? 'neither `path` nor `paths`' : 'both `path` and `paths`'
    throw invalidArgument('path', found, 'the field to index, either as `path` or as `paths`', {
      described: true,
    })
  }
  const all: readonly unknown[] = paths ?? [path]
  if (!Array.isArray(all) || all.length === 0 || all.length > MAX_PATHS) {
    const found = Array.isArray(all) ? `${all.length} paths` : describe(paths)
    throw invalidArgument('paths', found, `1 to ${MAX_PATHS} paths`, { described: true })
  }
  if (multi && all.length > 1) throw invalidArgument('multi', multi, 'false with several paths')
  if (Buffer.byteLength(prefix) > MAX_PREFIX_BYTES)
    throw invalidArgument('prefix', prefix, `at most ${MAX_PREFIX_BYTES} bytes, as a key`)
  const names = all.map((one, at) => namesIn(one, paths === undefined ? 'path' : `paths[${at}]`))
  const same = names.findIndex((one, at) => names.findIndex((other) => isSamePath(one, other)) < at)
  if (same >= 0) throw invalidArgument(`paths[${same}]`, all[same], 'a path that is not in the list yet')
  return { prefix, paths: names, unique, multi }
}

/** @throws `INVALID_ARGUMENT` */
export function checkName(name: string): string {
  if (name === '' || name.length > MAX_NAME_LENGTH)
    throw invalidArgument('name', `${name.length} characters`, `1 to ${MAX_NAME_LENGTH} characters`, {
      described: true,
    })
  return name
}

/** The definition in the terms of `NewIndex`, for messages; equal definitions have equal texts. */
export const shownDefinition = ({ prefix, paths, unique, multi }: IndexDefinition): string =>
  JSON.stringify({ prefix, paths, unique, multi })
