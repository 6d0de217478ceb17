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

let signOuts = 0

/** Returns a function that says whether the present user has since signed out, and another token has signed in. */
export function watchForOtherUser(): () => boolean {
  const [{ token }, signOutsBefore] = [session.value, signOuts]
  return () => signOuts > signOutsBefore && !session.value.isSignedOut && session.value.token !== token
}

export function signOut(refusal?: string): void {
  signOuts++
  storage()?.removeItem(ITEM)
  session.set({ isSignedOut: true, refusal })
}
