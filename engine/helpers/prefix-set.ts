/** A set of key prefixes. A token can have thousands, so a key is looked up by binary search. */
import { bisect } from './bisect.ts'

export class PrefixSet {
  /** The prefixes in sorted order, without those that begin with another: 'a/' makes 'a/b/' needless. */
  readonly outermost: readonly string[]

  constructor(prefixes: readonly string[]) {
    const outermost: string[] = []
    for (const prefix of prefixes.toSorted()) {
      const previous = outermost.at(-1)
      if (previous === undefined || !prefix.startsWith(previous)) outermost.push(prefix)
    }
    this.outermost = outermost
  }

  /** Whether `key` begins with one of the prefixes. Only the last prefix that sorts before it can match. */
  covers(key: string): boolean {
    const { outermost } = this
    const count = outermost.length === 1 ? 1 : bisect(outermost, (prefix) => prefix <= key)
    return count > 0 && key.startsWith(outermost[count - 1]!)
  }

  /** Whether one of the prefixes begins with `start`. */
  hasWithin(start: string): boolean {
    return this.outermost[bisect(this.outermost, (prefix) => prefix < start)]?.startsWith(start) === true
  }
}
