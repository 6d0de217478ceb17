/** Finds what is registered for a channel: under its name, or under a beginning of it. */

export interface ChannelPattern {
  readonly name: string
  /** The pattern stands for all channels that start with `name`. */
  readonly isPrefix: boolean
}

export class ChannelIndex<T> {
  readonly #byName = new Map<string, Set<T>>()
  readonly #byPrefix = new Map<string, Set<T>>()
  /** The lengths that prefixes have had. There are at most as many as a channel has characters. */
  readonly #lengths = new Set<number>()

  add({ name, isPrefix }: ChannelPattern, item: T): void {
    const map = isPrefix ? this.#byPrefix : this.#byName
    map.set(name, (map.get(name) ?? new Set<T>()).add(item))
    if (isPrefix) this.#lengths.add(name.length)
  }

  delete({ name, isPrefix }: ChannelPattern, item: T): void {
    const map = isPrefix ? this.#byPrefix : this.#byName
    const items = map.get(name)
    items?.delete(item)
    if (items?.size === 0) map.delete(name)
  }

  /** Whether something is registered for every channel of the pattern. */
  covers({ name, isPrefix }: ChannelPattern): boolean {
    if (!isPrefix && this.#byName.has(name)) return true
    for (const length of this.#lengths) if (this.#byPrefix.has(name.slice(0, length))) return true
    return false
  }

  /** An item that is registered under one pattern occurs once. */
  find(channel: string): T[] {
    const matches = [...(this.#byName.get(channel) ?? [])]
    for (const length of this.#lengths) {
      const items = length <= channel.length ? this.#byPrefix.get(channel.slice(0, length)) : undefined
      for (const item of items ?? []) matches.push(item)
    }
    return matches
  }
}
