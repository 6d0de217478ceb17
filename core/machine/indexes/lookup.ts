/** Translates conditions on fields of values to ranges of an index. */
import { compareKeys } from '../../codec/index.ts'
import type { IndexDefinition } from './field-index.ts'
import { type TextRange, beginningWith } from '../keyspace/order.ts'
import { between, indexKeyOf } from './index-keys.ts'

/**
 * Conditions on the fields that an index covers. It may find more, because it distinguishes long text only by its
 * beginning.
 */
export interface MemberRange {
  /** The fields at the first paths, in order, are equal to these. */
  readonly equal?: readonly unknown[] | undefined
  /** The field at the next path is at least this; text, a number, a bigint, a date or bytes. */
  readonly least?: unknown
  /** It is at most this, of the same type. */
  readonly most?: unknown
  /** It is text that begins with this. */
  readonly startsWith?: string | undefined
  /**
   * Only from this field on, in the order of all types; with `isFromEnd`, only up to this field. Undefined is a
   * missing field. Keys with an equal field are included.
   */
  readonly start?: { readonly member: unknown; readonly isFromEnd: boolean } | undefined
}

/** Where the requested keys begin. */
export interface KeyStart {
  readonly prefix?: string | undefined
  readonly from?: string | undefined
  readonly after?: string | undefined
}

/** Ranges of the index's entries, in order, none inside another. */
export function indexRanges(
  { paths }: IndexDefinition,
  ranges: readonly MemberRange[],
  keys: KeyStart = {},
): readonly TextRange[] {
  const all = new Map<string, TextRange>()
  for (const { equal = [], least, most, startsWith, start } of ranges) {
    const before = equal.map((field) => indexKeyOf(field)).join('')
    const isWhole = equal.length === paths.length
    const isBounded = least !== undefined || most !== undefined || startsWith !== undefined
    const range = isWhole
      ? keysBehind(before, keys)
      : isBounded
        ? between(before, { least, most, start: startsWith })
        : startingWith(before)
    const part = start === undefined || isWhole ? range : partOf(range, before, start)
    all.set(part.from, part)
  }
  return [...all.values()].toSorted((a, b) => compareKeys(a.from, b.from))
}

function partOf(
  range: TextRange,
  before: string,
  { member, isFromEnd }: NonNullable<MemberRange['start']>,
): TextRange {
  const alike = beginningWith(before + indexKeyOf(member))
  if (isFromEnd) return compareKeys(alike.to, range.to) < 0 ? { ...range, to: alike.to } : range
  return compareKeys(alike.from, range.from) > 0 ? { ...range, from: alike.from } : range
}

/** Entries that have all index keys in common are in the order of their keys. */
function keysBehind(indexKey: string, { prefix = '', from = '', after = '' }: KeyStart): TextRange {
  const range = beginningWith(indexKey + prefix)
  const first = compareKeys(from, after) > 0 ? from : after
  return compareKeys(first, prefix) > 0 ? { from: indexKey + first, to: range.to } : range
}

/** All index keys begin with a letter. */
const startingWith = (before: string): TextRange =>
  before === '' ? { from: '', to: 'z' } : beginningWith(before)
