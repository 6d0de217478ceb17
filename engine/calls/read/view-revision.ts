/** Entries of one consistent view: an iterator that knows the revision of the view. */
import type { Entries, Entry, Revision } from '../../../core/api/types.ts'
import { toArray } from '../../helpers/to-array.ts'

/** Gets the revision of a read, once it has started. */
export interface ViewRevision {
  revision: Revision | undefined
}

/** The symbol is registered, because a plugin may import another copy of this package. */
const NOTED_IN = Symbol.for('concord.viewRevision')

/** Extends the options of a read, so that the read writes the revision of its result into an object that you pass. */
export function notingRevision<O extends object>(options: O, viewRevision: ViewRevision): O {
  // An assignment is faster than a computed key after a spread.
  const noting: { [NOTED_IN]?: ViewRevision } = { ...options }
  noting[NOTED_IN] = viewRevision
  return noting as O
}

/** Stores the revision, if `notingRevision` made the options. */
export function noteRevision(options: object, revision: Revision): void {
  const viewRevision = (options as { readonly [NOTED_IN]?: ViewRevision })[NOTED_IN]
  if (viewRevision !== undefined) viewRevision.revision = revision
}

type Reading<T> = AsyncGenerator<Entry<T>, undefined, undefined>

export class ViewEntries<T> implements Entries<T> {
  readonly #viewRevision: ViewRevision = { revision: undefined }
  readonly #reading: Reading<T>

  constructor(read: (viewRevision: ViewRevision) => Reading<T>) {
    this.#reading = read(this.#viewRevision)
  }

  get revision(): Revision | undefined {
    return this.#viewRevision.revision
  }

  toArray(): Promise<Entry<T>[]> {
    return toArray(this)
  }

  next(): Promise<IteratorResult<Entry<T>, undefined>> {
    return this.#reading.next()
  }

  return(): Promise<IteratorResult<Entry<T>, undefined>> {
    return this.#reading.return(undefined)
  }

  throw(error: unknown): Promise<IteratorResult<Entry<T>, undefined>> {
    return this.#reading.throw(error)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }
}

/**
 * Wraps the iterator that `open` returns, and passes on its entries and its `revision`. `open` is called only on the
 * first `next`, because `db.entries()` on a node does not begin to read before then either.
 *
 * @param rethrow gets each error, and may throw another in its place.
 */
export function relayedEntries<T>(
  open: () => Entries<T> | Promise<Entries<T>>,
  rethrow?: (error: unknown) => never,
): Entries<T> {
  return new ViewEntries<T>(async function* (view): AsyncGenerator<Entry<T>, undefined, undefined> {
    try {
      const opening = open()
      const entries = opening instanceof Promise ? await opening : opening
      for await (const entry of entries) {
        view.revision = entries.revision
        yield entry
      }
      view.revision = entries.revision
      return undefined
    } catch (error) {
      rethrow?.(error)
      throw error
    }
  })
}
