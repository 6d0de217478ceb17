/** The current view and its parameters, in the fragment of the URL: `#/keys?prefix=flags%2F`. */
import { type Params, queryOf } from './api.ts'
import { PageState } from './state.ts'

export interface Route {
  readonly view: string
  readonly params: Readonly<Record<string, string | undefined>>
}

function current(): Route {
  const [, view, query] = /^#?\/?([^?]*)\??(.*)$/.exec(location.hash)!
  return { view: view!, params: Object.fromEntries(new URLSearchParams(query)) }
}

const route = new PageState(current())
addEventListener('hashchange', () => route.set(current()))

export const useRoute = (): Route => route.use()

export const href = (view: string, params: Params = {}): string =>
  `#/${view}?${queryOf(params)}`.replace(/\?$/, '')

/** With `replace`, the browser's history gets no new entry. */
export function navigate(view: string, params: Params = {}, { replace = false } = {}): void {
  history[replace ? 'replaceState' : 'pushState'](null, '', href(view, params))
  route.set(current())
}
