/** The table of folders and keys, for a folder and for the results of a search. */
import type { ComponentChildren, VNode } from 'preact'
import type { ListedName, Permissions } from '../../keys-api.ts'
import { ApiError } from '../shared/api.ts'
import { Badge, type Column, Problem, Table } from '../shared/components.tsx'
import { href, useRoute } from '../shared/route.ts'
import { type Entry, readEntries, timeLeft } from './entry.ts'
import type { Feed } from './live.ts'
import { may } from './permissions.ts'
import { Switch } from './switch.tsx'

export const PAGE_ITEMS = 25
const PREVIEW_LENGTH = 200

/** What both kinds of list get from the view. */
export interface ListProps {
  readonly feed: Feed
  readonly permissions: Permissions
  readonly prefix: string
}

export interface Previews {
  readonly byKey: ReadonlyMap<string, Entry & { readonly text: string }>
  /** Why there are none. */
  readonly error?: Error
}

/** The names are worth showing even if the values cannot be loaded. */
export async function loadPreviews(items: readonly ListedName[], signal: AbortSignal): Promise<Previews> {
  const keys = items.flatMap(({ name, isFolder }) => (isFolder ? [] : name))
  try {
    const entries = await readEntries(keys, signal)
    const previews = entries.map((entry) => ({
      ...entry,
      text: entry.value === undefined ? '' : JSON.stringify(entry.value).slice(0, PREVIEW_LENGTH),
    }))
    return { byKey: new Map(previews.map((preview, at) => [keys[at]!, preview])) }
  } catch (error) {
    if (!(error instanceof ApiError) || error.isTransient || error.code === 'PROXY') throw error
    return { byKey: new Map(), error }
  }
}

interface RowsProps {
  readonly items: readonly ListedName[]
  /** Undefined while they load. */
  readonly previews: Previews | undefined
  readonly permissions: Permissions
  readonly label: (name: string) => ComponentChildren
  readonly onWrite: () => void
}

export function Rows({ items, previews, permissions, label, onWrite }: RowsProps): VNode {
  const { prefix, search, key: open } = useRoute().params
  const link = ({ name, isFolder }: ListedName): VNode =>
    isFolder ? (
      <a class="mono folder" href={href('keys', { prefix: name })}>
        {label(name)}
      </a>
    ) : (
      <a class="mono" href={href('keys', { prefix, search, key: name })} aria-current={name === open}>
        {label(name)}
      </a>
    )
  const value = ({ name, isFolder }: ListedName): ComponentChildren => {
    if (isFolder) return <span class="unseen">Folder</span>
    const entry = previews?.byKey.get(name)
    if (entry === undefined) return undefined
    if (entry.revision === 0) return <em class="muted">no longer exists</em>
    if (entry.refusal) return <Badge tone="bad">unreadable</Badge>
    if (typeof entry.value === 'boolean' && may(permissions, 'write', name))
      return <Switch name={name} entry={entry} onWrite={onWrite} />
    return <code class="preview muted">{entry.text}</code>
  }
  const ttl = ({ name }: ListedName): ComponentChildren => {
    const expiresAt = previews?.byKey.get(name)?.expiresAt
    return expiresAt && timeLeft(expiresAt)
  }
  const columns: readonly Column<ListedName>[] = [
    { title: 'Key', kind: 'wide', cell: link },
    { title: 'Value', kind: 'wide', cell: value },
    { title: 'TTL', kind: 'number', cell: ttl },
  ]
  return (
    <>
      <Problem error={previews?.error} />
      <Table label="Keys" columns={columns} rows={items} rowKey={({ name }) => name} />
    </>
  )
}
