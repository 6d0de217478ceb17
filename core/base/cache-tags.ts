/**
 * The tags that control the tag history of a cache. They are tags, not commands, so that they pass
 * through nodes that know no history, and are applied together with the tags that they describe. Their names are a stored format.
 */

/** From its first invalidation on, the cache keeps a history. */
export const HISTORY_TAG = '_concord/any'
/** Counts as an invalidation of every tag. It accompanies a clear that replaces too many invalidations. */
export const EVERY_TAG = '_concord/every'

const SOFT_PREFIX = '_concord/soft/'

/**
 * As the last of at most 256 tags, it makes their invalidation soft: values may be served as stale for so many seconds.
 *
 * @param id differs for each invalidation, because the cache remembers only the last one of a tag.
 */
export const softTag = (seconds: number, id: string): string => `${SOFT_PREFIX}${seconds}/${id}`

/** The seconds of a `softTag`; 0 for any other tag. */
export const softSecondsIn = (tag: string): number =>
  tag.startsWith(SOFT_PREFIX) ? Number.parseFloat(tag.slice(SOFT_PREFIX.length)) || 0 : 0

/** Operations refuse lone surrogates, so they are written as U+FFFF and four hex digits, like that character itself. */
export function escapedText(text: string): string {
  if (text.isWellFormed() && !text.includes('\uffff')) return text
  return text.replace(/[\p{Surrogate}\uffff]/gu, (unit) => `\uffff${unit.charCodeAt(0).toString(16)}`)
}
