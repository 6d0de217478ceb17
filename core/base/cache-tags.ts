/**
 * How callers use the tag history of a cache: through reserved tags and a reserved key. Unlike new operations, these pass through
 * nodes and clients of any version, and are applied together with the tags that they describe. Their names are a stored format.
 */

export interface TagInvalidation {
  /** It concerns values whose ticket has a lower revision. */
  readonly revision: number
  /** When a node noticed it, in ms since 1970. */
  readonly wallMs: number
  /** Whether values may still be served as stale. */
  readonly isSoft: boolean
}

export interface KnownInvalidations {
  /** The last one of each tag that is known to have one. */
  readonly invalidations: readonly TagInvalidation[]
  /** Stands for those that are forgotten. Its numbers are 0 if none is. */
  readonly floor: TagInvalidation
}

/** A read that has this as its key and as its first tag returns the `KnownInvalidations` of its other tags. */
export const HISTORY_KEY = '_concord/tag-history'
/**
 * From its first invalidation on, the cache keeps a history. Every revalidation of Next.js has it.
 * COMPAT(wire, 610fec7c): the name is that of the only tag which handlers of that build give to an item with over 256.
 */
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
