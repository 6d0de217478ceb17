/** The user's token. It is kept in `sessionStorage`, so it survives a reload and ends with the tab. */
import { PageState } from './state.ts'

export interface Session {
  readonly token?: string | undefined
  /** The node needs a token, and has not accepted one. */
  readonly isSignedOut?: boolean
  /** The node's message about the last token. */
  readonly refusal?: string | undefined
}

/** A proxy may serve several stores at one origin. */
const ITEM = `concord-token:${new URL('.', import.meta.url).pathname}`

/** Undefined if the browser blocks storage: the token then lasts until a reload. */
function storage(): Storage | undefined {
  try {
    return sessionStorage
  } catch {
    return undefined
  }
}

export const session = new PageState<Session>({ token: storage()?.getItem(ITEM) ?? undefined })

export function signIn(token: string): void {
  storage()?.setItem(ITEM, token)
  session.set({ token })
}

export function signOut(refusal?: string): void {
  storage()?.removeItem(ITEM)
  session.set({ isSignedOut: true, refusal })
}
