/** The definition of an index: the form for callers, its validation, and the form in the slice. */
import { describe, invalidArgument, type IndexDefinition } from '../../../engine/plugin.ts'
import { isSamePath, namesIn, type Path } from '../values.ts'

/** Defines an index. Pass it to `db.indexes.create`, or list it under `plugins.query.indexes` in the config. */
export interface NewIndex {
  /** The name of the index, 1 to 100 characters long. It must be unique. */
  readonly name: string
  /**
   * Indexes only the keys that start with this prefix. A query can use the index only if the query's `prefix` starts
   * with this one. For example, an index on `users/` serves a query on `users/eu/`. Default: all keys.
   */
  readonly prefix?: string | undefined
  /** The field of the values to index, such as `'address.city'`. */
  readonly path?: Path | undefined
  /**
   * 1 to 8 fields to index together, instead of `path`. Their order matters. An index with `paths: ['country', 'city']`
   * serves queries on the country, or on both fields, but not on the city alone.
   */
  readonly paths?: readonly Path[] | undefined
  /**
   * If true, Concord refuses a write that would put a duplicate value into this index. The check skips a field that is
   * missing, null or an object, and it skips arrays unless you set `multi`. With `multi`, each item of an array is
   * checked by the same rule. Two keys can swap their values if you change both in one atomic write. Default false.
   */
  readonly unique?: boolean | undefined
  /**
   * Set this to true if the field is an array. Each of its items is then indexed, so that the operator `has` can use
   * the index. Such an index can have only one path. Default false.
   */
  readonly multi?: boolean | undefined
}

const MAX_PATHS = 8
const MAX_NAME_LENGTH = 100
const MAX_PREFIX_BYTES = 1024
const WELL_FORMED = 'a string without lone surrogates'

/** @throws `INVALID_ARGUMENT` */
export function readDefinition({
  prefix = '',
  path,
  paths,
  unique = false,
  multi = false,
}: Omit<NewIndex, 'name'>): IndexDefinition {
  if ((path === undefined) === (paths === undefined)) {
    const description = path === undefined ? 'neither `path` nor `paths`' : 'both `path` and `paths`'
    throw invalidArgument('path', description, 'the field to index, either as `path` or as `paths`', {
      described: true,
    })
  }
  const all: readonly unknown[] = paths ?? [path]
  if (!Array.isArray(all) || all.length === 0 || all.length > MAX_PATHS) {
    const description = Array.isArray(all) ? `${all.length} paths` : describe(paths)
    throw invalidArgument('paths', description, `1 to ${MAX_PATHS} paths`, { described: true })
  }
  if (multi && all.length > 1) throw invalidArgument('multi', multi, 'false with several paths')
  if (!prefix.isWellFormed()) throw invalidArgument('prefix', prefix, WELL_FORMED)
  if (Buffer.byteLength(prefix) > MAX_PREFIX_BYTES)
    throw invalidArgument('prefix', prefix, `at most ${MAX_PREFIX_BYTES} bytes, as a key`)
  const names = all.map((rawPath, at) => namesIn(rawPath, paths === undefined ? 'path' : `paths[${at}]`))
  const same = names.findIndex(
    (fieldPath, at) => names.findIndex((otherPath) => isSamePath(fieldPath, otherPath)) < at,
  )
  if (same >= 0) throw invalidArgument(`paths[${same}]`, all[same], 'a path that is not in the list yet')
  return { prefix, paths: names, unique, multi }
}

/** @throws `INVALID_ARGUMENT` */
export function checkName(name: string): string {
  if (name === '' || name.length > MAX_NAME_LENGTH)
    throw invalidArgument('name', `${name.length} characters`, `1 to ${MAX_NAME_LENGTH} characters`, {
      described: true,
    })
  if (!name.isWellFormed()) throw invalidArgument('name', name, WELL_FORMED)
  return name
}

/** The definition in the terms of `NewIndex`, for messages; equal definitions have equal texts. */
export const shownDefinition = ({ prefix, paths, unique, multi }: IndexDefinition): string =>
  JSON.stringify({ prefix, paths, unique, multi })
