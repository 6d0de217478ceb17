/** The folders and keys directly below a prefix, page by page, and the way back up. */
import type { VNode } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { folderEnd, type NameList } from '../../keys-api.ts'
import { call } from '../shared/api.ts'
import { Empty, Show } from '../shared/components.tsx'
import { Pager } from '../shared/pager.tsx'
import { href } from '../shared/route.ts'
import { useLive } from './live.ts'
import { may } from './permissions.ts'
import { type ListProps, loadPreviews, PAGE_ITEMS, type Previews, Rows } from './rows.tsx'
import { compareKeys, labelOf, quoted } from './text.ts'

/** The folders that the prefix lies in, beginning with `''`. */
function foldersOf(prefix: string): string[] {
  const folders: string[] = []
  for (let end: number | undefined = 0; end !== undefined; end = folderEnd(prefix, end))
    folders.push(prefix.slice(0, end))
  return folders
}

export function Path({ prefix, search }: { readonly prefix: string; readonly search: string }): VNode {
  const folders = foldersOf(prefix)
  return (
    <div class="path" role="navigation" aria-label="Folders">
      {folders.map((folder, at) => (
        <a
          class={at === 0 ? undefined : 'mono'}
          href={href('keys', { prefix: folder || undefined, search: search || undefined })}
          aria-current={folder === prefix ? 'location' : undefined}
        >
          {at === 0 ? 'All keys' : labelOf(folder.slice(folders[at - 1]!.length))}
        </a>
      ))}
    </div>
  )
}

async function loadPage(
  prefix: string,
  after: string | undefined,
  signal: AbortSignal,
): Promise<NameList & { readonly previews: Previews }> {
  const query = { prefix, after, limit: PAGE_ITEMS }
  const list = await call<NameList>('GET', 'console/keys', { query, signal })
  return { ...list, previews: await loadPreviews(list.items, signal) }
}

/** @param onShown called when a page has appeared. */
export function KeyList({
  feed,
  permissions,
  prefix,
  onShown,
}: ListProps & { readonly onShown: () => void }): VNode {
  const [starts, setStarts] = useState<readonly string[]>([])
  const after = starts.at(-1)
  const page = useLive(
    feed,
    (signal) => loadPage(prefix, after, signal),
    (key, { next }) =>
      compareKeys(key, after ?? '') > 0 &&
      (next === null || compareKeys(key, next) <= 0 || key.startsWith(next)),
    [prefix, after, permissions.read.join()],
  )
  const isShown = page.data !== undefined
  useLayoutEffect(() => (isShown ? onShown() : undefined), [isShown])
  const folder = foldersOf(prefix).at(-1)!
  const label = (name: string): string => labelOf(name.slice(folder.length) || name)
  // A deleted key is in no list, so its name is the only way to its history.
  const mayBeDeleted = /[^/]$/.test(prefix) && !after && page.data && page.data.items[0]?.name !== prefix
  const isFolder = folder === prefix && page.data?.items.length !== 0
  const none = `No ${after ? 'further ' : ''}keys${prefix && ` begin with ${quoted(prefix)}`}.`
  return (
    <>
      <Show of={page} what="keys">
        {({ items, previews }) =>
          items.length === 0 ? (
            <Empty>{none}</Empty>
          ) : (
            <Rows
              items={items}
              previews={previews}
              permissions={permissions}
              label={label}
              onWrite={page.reload}
            />
          )
        }
      </Show>
      {mayBeDeleted && !isFolder && may(permissions, 'read', prefix) && (
        <a href={href('keys', { prefix, key: prefix })}>History of the key {labelOf(prefix)}</a>
      )}
      <Pager starts={starts} next={page.data?.next ?? undefined} onChange={setStarts} />
    </>
  )
}
