/**
 * Tells the two kinds of targets apart. A target is the text with which an operation says what a call was about.
 *
 * Operators name members, tokens, roles and backups, and must be able to read these names in the log. But the
 * application chooses the keys of rate limits, and the names of locks, channels, caches and schedules. Like store keys,
 * these may identify a person, so they get a pseudonym. So do the targets of other plugins, whose content is unknown.
 */

const ADMINISTRATION = /^(?:cluster|tokens|roles|backup)\.|^compactHistory$/

/** Whether the target of this operation counts as a key, for pseudonyms and for searches. */
export const hasKeyAsTarget = (operation: string): boolean => !ADMINISTRATION.test(operation)
