/** Checks the lists that calls such as `putMany` take. An error names the position of the invalid item. */
import type { Key, PutItem, TouchItem } from '../../../core/api/types.ts'
import { checkFields, invalidArgument } from '../../../core/base/arguments.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import { NO_DETAILS } from './call-options.ts'
import { checkTouchTtl } from './ttl.ts'

/** @throws `BATCH_TOO_LARGE` */
export function checkCount({ length }: readonly unknown[], listName: string, limit: number): void {
  if (length <= limit) return
  const text = `${listName}: found ${length}, expected at most ${limit} in one call`
  throw new ConcordError('BATCH_TOO_LARGE', text, { details: { found: length, limit } })
}

/**
 * Checks that `list` is an array of at most `limit` items, and maps it through `check`. A `ConcordError` from `check`
 * is rethrown with the position of the item.
 *
 * @throws `BATCH_TOO_LARGE`, `INVALID_ARGUMENT`
 */
export function checkList<Item, Out>(
  list: readonly Item[],
  listName: string,
  limit: number,
  check: (item: Item, index: number) => Out,
): Out[] {
  if (!Array.isArray(list)) throw invalidArgument(listName, list, 'an array', NO_DETAILS)
  checkCount(list, listName, limit)
  return list.map((item, index) => {
    try {
      return check(item, index)
    } catch (error) {
      if (ConcordError.is(error)) throw atItem(error, index, listName)
      throw error
    }
  })
}

function atItem(error: ConcordError, index: number, listName: string): ConcordError {
  const message = error.message.startsWith(`${listName}[`)
    ? error.message
    : `${listName}[${index}]: ${error.message}`
  return new ConcordError(error.code, message, { details: { ...error.details, index } })
}

const PUT_FIELDS = ['key', 'value', 'ttl']
const ENTRY_FIELDS = [...PUT_FIELDS, 'revision', 'createRevision', 'version']
const TOUCH_FIELDS = ['key', 'ttl']

/** Refuses unknown fields, like `checkFields`, but builds no label and no list of fields for a valid item. */
function checkItemFields(item: object, fieldNames: readonly string[], index: number): void {
  for (const name in item)
    if (!fieldNames.includes(name)) checkFields(item, fieldNames, `items[${index}]`, NO_DETAILS)
}

/**
 * Checks one item of a batch of puts. A misspelt field is refused, because an ignored `ttl` would keep a key forever.
 */
export function checkPutItem(item: PutItem, index: number): { key: Key; value: unknown; ttl: unknown } {
  if (typeof item !== 'object' || item === null || !('key' in item) || !('value' in item))
    throw invalidArgument(`items[${index}]`, item, '{ key, value, ttl? }', NO_DETAILS)
  // An entry that was read from the store may be written back as it is, and is recognized by its `createRevision`. In
  // any other item, `revision` was probably meant as a condition, so it is refused instead of ignored.
  checkItemFields(item, 'createRevision' in item ? ENTRY_FIELDS : PUT_FIELDS, index)
  return { key: checkKey(item.key), value: item.value, ttl: item.ttl }
}

export function checkTouchItem(item: TouchItem, index: number): { key: Key; ttlMs: number } {
  if (typeof item !== 'object' || item === null)
    throw invalidArgument(`items[${index}]`, item, '{ key, ttl }', NO_DETAILS)
  checkItemFields(item, TOUCH_FIELDS, index)
  return { key: checkKey(item.key), ttlMs: checkTouchTtl(item.ttl) }
}
