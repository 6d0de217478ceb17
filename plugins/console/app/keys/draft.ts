/** Unsaved edits. They survive a look at another key or view, and end when the user signs out. */
import { type Session, session } from '../shared/session.ts'
import { PageState } from '../shared/state.ts'
import type { Entry } from './entry.ts'
import { type Format, formatOf, textOf } from './text.ts'
import type { Write } from './write.ts'

export interface Draft {
  readonly name: string
  /** The entry at which the edit began. */
  readonly base: Entry
  readonly text: string
  /** Undefined for a new value, until the user chooses one. */
  readonly format: Format | undefined
  /** `keep` stands for the expiry of `base`. */
  readonly expiry: 'keep' | 'never' | 'after'
  readonly seconds: string
  /** A save that may or may not have been applied. */
  readonly unconfirmed?: Write | undefined
  /** The user has changed nothing since that save. */
  readonly isAsSent?: boolean
}

export function draftOf(name: string, base: Entry): Draft {
  const format = formatOf(base.value)
  return {
    name,
    base,
    text: textOf(base.value, format),
    format: base.revision === 0 ? undefined : format,
    expiry: 'keep',
    seconds: '',
  }
}

type Drafts = ReadonlyMap<string | undefined, Draft>

const unsaved = new PageState<{ readonly of?: Session; readonly drafts?: Drafts }>({})

const currentDrafts = (): Drafts | undefined =>
  unsaved.value.of === session.value ? unsaved.value.drafts : undefined

addEventListener('beforeunload', (event) => {
  if (currentDrafts()?.size) event.preventDefault()
})

/** @param key undefined for the form "New key". */
export function useDraft(key: string | undefined): [Draft | undefined, (draft: Draft | undefined) => void] {
  unsaved.use()
  const author = session.value
  const update = (next: Draft | undefined): void => {
    // A save may end after its user has signed out.
    if (author !== session.value) return
    const drafts = new Map(currentDrafts())
    if (next === undefined) drafts.delete(key)
    else drafts.set(key, next)
    unsaved.set({ of: author, drafts })
  }
  return [currentDrafts()?.get(key), update]
}
