/** What the node and the page's Keys view share: the shapes of results, and how keys form folders. */

/** The prefixes on which a token has each permission; `''` stands for all keys. */
export type Permissions = Readonly<Record<'read' | 'write' | 'delete', readonly string[]>>

/** A key, or a folder. */
export interface ListedName {
  /** The whole key, or the prefix that all keys of the folder have. */
  readonly name: string
  /** A key may end with a separator, too. */
  readonly isFolder: boolean
}

/** One page of a folder, or one step of a search. */
export interface NameList {
  /** In the order of their bytes. */
  readonly items: readonly ListedName[]
  /** The `after` with which to continue; null at the end. A step of a search may have it without any item. */
  readonly next: string | null
  /** The number of names that were read, all of which the caller may see. */
  readonly examined: number
}

/** The position after the first `/` or `:` from the position `from` on; undefined if there is none. */
export function folderEnd(name: string, from: number): number | undefined {
  const at = name.slice(from).search(/[/:]/)
  return at < 0 ? undefined : from + at + 1
}

/** Matches the text literally, ignoring case. */
export const searchPattern = (text: string): RegExp =>
  new RegExp(text.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&'), 'iu')

/** The parts of `prefix` that the granted prefixes cover. They do not overlap. */
export function grantedWithin(granted: readonly string[], prefix: string): string[] {
  if (granted.some((grant) => prefix.startsWith(grant))) return [prefix]
  const parts: string[] = []
  for (const part of granted.filter((grant) => grant.startsWith(prefix)).sort())
    if (parts.length === 0 || !part.startsWith(parts.at(-1)!)) parts.push(part)
  return parts
}
