/** The keys whose names contain a text. The node searches in steps, between which the user may stop it. */
import type { ComponentChildren, VNode } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { type NameList, searchPattern } from '../../keys-api.ts'
import { call } from '../shared/api.ts'
import { Problem } from '../shared/components.tsx'
import { count } from '../shared/format.ts'
import { isTransient, RETRY_MS, useLoad } from '../shared/hooks.ts'
import { Pager } from '../shared/pager.tsx'
import { href } from '../shared/route.ts'
import { mayHaveHistory } from './history.tsx'
import { useLive } from './live.ts'
import { may } from './permissions.ts'
import { type ListProps, loadPreviews, PAGE_ITEMS, Rows } from './rows.tsx'
import { labelOf, quoted } from './text.ts'

/** The steps so far of one page of results. */
interface Progress extends Omit<NameList, 'next'> {
  /** Undefined at the first key, null after the last. */
  readonly next: string | null | undefined
  readonly isStopped?: boolean
  readonly error?: Error
}

const startAfter = (next: string | undefined): Progress => ({ items: [], next, examined: 0 })

function marked(name: string, search: string): ComponentChildren {
  const label = labelOf(name)
  const match = label === name ? searchPattern(search).exec(name) : null
  if (match === null) return label
  return [name.slice(0, match.index), <mark>{match[0]}</mark>, name.slice(match.index + match[0].length)]
}

/** A deleted key is in no list, and the node finds a history only by the key's whole name. So the search tries that name. */
function DeletedKey(
  props: Omit<ListProps, 'feed'> & Pick<NameList, 'items'> & { readonly search: string },
): VNode | null {
  const { permissions, prefix, search, items } = props
  const key = search.startsWith(prefix) ? search : prefix + search
  const mayBeDeleted = may(permissions, 'read', key) && !items.some(({ name }) => name === key)
  const { data: hasHistory } = useLoad(
    async (signal) => mayBeDeleted && mayHaveHistory(key, signal),
    [key, mayBeDeleted],
  )
  if (hasHistory)
    return (
      <a href={href('keys', { prefix: prefix || undefined, search, key })}>
        History of the key {labelOf(key)}
      </a>
    )
  if (hasHistory === undefined || items.length > 0) return null
  return <p class="muted">To find a deleted key, search for its whole name.</p>
}

export function SearchResults({
  feed,
  permissions,
  prefix,
  search,
}: ListProps & { readonly search: string }): VNode {
  const [starts, setStarts] = useState<readonly string[]>([])
  const [progress, setProgress] = useState(startAfter(undefined))
  const { items, next, examined, isStopped = false, error } = progress
  const isComplete = next === null || items.length === PAGE_ITEMS

  useLayoutEffect(() => {
    if (isComplete || isStopped) return undefined
    const abort = new AbortController()
    const update = (to: Progress): void =>
      setProgress((last) => (last === progress && !abort.signal.aborted ? to : last))
    const query = { prefix, search, after: next, limit: PAGE_ITEMS - items.length }
    const request = (): void =>
      void call<NameList>('GET', 'console/keys', { query, signal: abort.signal }).then(
        (step) =>
          update({ items: [...items, ...step.items], next: step.next, examined: examined + step.examined }),
        (failure: Error) => update({ ...progress, isStopped: !isTransient(failure), error: failure }),
      )
    if (error === undefined) request()
    else setTimeout(request, RETRY_MS)
    return () => abort.abort()
  }, [progress])

  // Only the values follow changes: to find new keys, each change would have to start the search again.
  const previews = useLive(
    feed,
    (signal) => loadPreviews(items, signal),
    (key, { byKey }) => byKey.has(key),
    [items[0], items.length],
  )

  function turnTo(others: readonly string[]): void {
    setStarts(others)
    setProgress(startAfter(others.at(-1)))
  }

  const further = starts.length > 0 ? 'further ' : ''
  const where = prefix && ` below ${quoted(prefix)}`
  const subject = items.length === 1 ? `1 ${further}key` : `${items.length || 'No'} ${further}keys`
  const summary = `${subject}${where} ${items.length === 1 ? 'contains' : 'contain'} ${quoted(search)}.`
  const result = next === null ? summary : `${items.length} ${further}matches. More may follow.`
  const running = `${isStopped ? 'Stopped after' : 'Searching:'} ${count(examined)} keys${isStopped ? '.' : ' so far…'}`
  return (
    <>
      <div class="toolbar progress">
        <span class="muted" role="status">
          {isComplete ? result : running}
        </span>
        {!isComplete && (
          <button onClick={() => setProgress({ items, next, examined, isStopped: !isStopped })}>
            {isStopped ? 'Continue' : 'Stop'}
          </button>
        )}
      </div>
      <Problem error={error} />
      {items.length > 0 && (
        <Rows
          items={items}
          previews={previews.data}
          permissions={permissions}
          label={(name) => marked(name, search)}
          onWrite={previews.reload}
        />
      )}
      {isComplete && starts.length === 0 && <DeletedKey {...{ permissions, prefix, search, items }} />}
      <Pager starts={starts} next={(isComplete && next) || undefined} onChange={turnTo} />
    </>
  )
}
