/**
 * Chooses what a stream asks for. A stream is opened again for each channel that it lacks, and its permissions are checked several
 * times a second. So a long list is replaced by the few, longest prefixes that cover it, and the process drops the surplus.
 */
import type { ChannelPattern } from './channel-index.ts'

/** Up to this many patterns are asked for as they are. */
const MAX_EXACT = 64
/** Most prefixes in the place of more. */
const MAX_GROUPS = 16

export function coverOf(patterns: readonly ChannelPattern[]): readonly ChannelPattern[] {
  if (patterns.length <= MAX_EXACT) return patterns
  const sorted = patterns.toSorted((a, b) => (a.name < b.name ? -1 : 1))
  const shared = sorted.slice(1).map(({ name }, at) => commonLength(sorted[at]!.name, name))
  // Fewer than `MAX_GROUPS` neighbours have less than this in common.
  const length = shared.toSorted((a, b) => a - b)[MAX_GROUPS - 1]!
  const cover: ChannelPattern[] = []
  for (let first = 0, last = 0; last < sorted.length; last++) {
    if ((shared[last] ?? -1) >= length) continue
    const { name } = sorted[first]!
    const common = wellFormedStart(name, commonLength(name, sorted[last]!.name))
    cover.push(first === last ? sorted[first]! : { name: common, isPrefix: true })
    first = last + 1
  }
  return cover
}

function commonLength(a: string, b: string): number {
  let length = 0
  while (length < a.length && a[length] === b[length]) length++
  return length
}

/** Does not split a surrogate pair. */
const wellFormedStart = (name: string, length: number): string =>
  name.slice(0, name.slice(0, length).isWellFormed() ? length : length - 1)
