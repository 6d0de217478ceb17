/**
 * A wide item has more tags than the slice indexes. It needs no new command or record, so a cluster that has one can still be
 * rolled back to a build without them.
 *
 * It is stored without tags, as `[tags, value]`, under an id of its own at which those builds never look. No removal finds it
 * there. Instead, each read checks it like a ticket: it is valid until its key, one of its tags or its cache is invalidated, or
 * the key gets a newer item. All builds record invalidations and plain sets. A set with a ticket leaves no
 * record, so it deletes the wide item.
 */
import type { Value } from '../../engine/plugin.ts'
import { idOf } from './records.ts'

export type WideValue = readonly [tags: readonly string[], value: Value]

/**
 * Returns the id of a key's wide item. No key of `db.cache` has this id, because in those keys U+FFFF is always followed by four
 * hex digits.
 */
export const wideIdOf = (key: string): string => idOf(`${key}\uffff*`)
