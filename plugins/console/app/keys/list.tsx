/** The keys with a prefix, a page at a time. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { envelope } from '../shared/api.ts'
import { type Column, Empty, Show, Table } from '../shared/components.tsx'
import { Pager } from '../shared/pager.tsx'
import { href } from '../shared/route.ts'
import { expiryOf, timeLeft } from './entry.ts'
import { type Feed, useLive } from './live.ts'
import { compareKeys, labelOf } from './text.ts'

const PAGE_KEYS = 25
const PREVIEW_LENGTH = 200

interface Row {
  readonly key: string
  readonly preview: string
  readonly expiresAt: number | undefined
}

/** Where a page begins: the cursor of the API, and the key before the page. */
interface Start {
  readonly cursor: string
  readonly after: string
}

interface Page {
  readonly rows: readonly Row[]
  readonly next: Start | undefined
}

interface Listing {
  readonly data: Readonly<Record<string, { readonly value: unknown; readonly ttl: number | null }>>
  readonly page: { readonly next_cursor: string | null }
}

async function loadPage(prefix: string, cursor: string | undefined, signal: AbortSignal): Promise<Page> {
  const query = { prefix, cursor, limit: PAGE_KEYS, with_ttl: true }
  const { data, page } = await envelope<Listing>('GET', 'kv', { query, signal })
  const rows = Object.entries(data)
    .map(([key, { value, ttl }]) => ({
      key,
      preview: JSON.stringify(value).slice(0, PREVIEW_LENGTH),
      expiresAt: expiryOf(ttl),
    }))
    // A JavaScript object puts numeric names first.
    .sort((a, b) => compareKeys(a.key, b.key))
  return {
    rows,
    next: page.next_cursor === null ? undefined : { cursor: page.next_cursor, after: rows.at(-1)!.key },
  }
}

export function KeyList({
  feed,
  prefix,
  open,
}: {
  readonly feed: Feed
  readonly prefix: string
  readonly open: string | undefined
}): VNode {
  const [starts, setStarts] = useState<readonly Start[]>([])
  const { cursor, after = '' } = starts.at(-1) ?? {}
  const page = useLive(
    feed,
    (signal) => loadPage(prefix, cursor, signal),
    (key, { next }) =>
      compareKeys(key, after) > 0 && (next === undefined || compareKeys(key, next.after) <= 0),
    [prefix, cursor],
  )
  const columns: readonly Column<Row>[] = [
    {
      title: 'Key',
      kind: 'wide',
      cell: ({ key }) => (
        <a class="mono" href={href('keys', { prefix: prefix || undefined, key })} aria-current={key === open}>
          {labelOf(key)}
        </a>
      ),
    },
    { title: 'Value', kind: 'wide', cell: ({ preview }) => <code class="preview muted">{preview}</code> },
    { title: 'TTL', kind: 'number', cell: ({ expiresAt }) => expiresAt && timeLeft(expiresAt) },
  ]
  // A deleted key is in no list, so its name is the only way to its history.
  const mayBeDeleted = /[^/]$/.test(prefix) && !cursor && page.data && page.data.rows[0]?.key !== prefix
  const none = `No ${cursor ? 'further ' : ''}keys${prefix && ` begin with ${JSON.stringify(prefix)}`}.`
  return (
    <>
      <Show of={page} what="keys">
        {({ rows }) =>
          rows.length === 0 ? (
            <Empty>{none}</Empty>
          ) : (
            <Table label="Keys" columns={columns} rows={rows} rowKey={({ key }) => key} />
          )
        }
      </Show>
      {mayBeDeleted && (
        <a href={href('keys', { prefix, key: prefix })}>History of the key {labelOf(prefix)}</a>
      )}
      <Pager starts={starts} next={page.data?.next} onChange={setStarts} />
    </>
  )
}
