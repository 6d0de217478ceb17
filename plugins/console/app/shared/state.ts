/** State that belongs to the whole page, not to one component. */
import { useLayoutEffect, useState } from 'preact/hooks'

export class PageState<T> {
  #value: T
  readonly #listeners = new Set<() => void>()

  constructor(value: T) {
    this.#value = value
  }

  get value(): T {
    return this.#value
  }

  set(value: T): void {
    this.#value = value
    for (const listener of this.#listeners) listener()
  }

  /** A hook: returns the value, and renders the component again when it changes. */
  use(): T {
    const [, setShown] = useState(this.#value)
    useLayoutEffect(() => {
      const update = (): void => setShown(this.#value)
      this.#listeners.add(update)
      return () => this.#listeners.delete(update)
    }, [])
    return this.#value
  }
}
