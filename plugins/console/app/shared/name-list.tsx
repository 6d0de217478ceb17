/** A panel that lists named things, such as locks or schedules, page by page. The user can narrow it to a prefix. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { type Column, Panel, Problem, Show, Table } from './components.tsx'
import { useLoad } from './hooks.ts'
import { Pager } from './pager.tsx'

const REFRESH_MS = 2000

/** Loads the page that begins at `cursor`. `next` is the cursor of the following page, if there is one. */
export type LoadPage<Row> = (
  prefix: string,
  cursor: string | undefined,
  signal: AbortSignal,
) => Promise<{ rows: Row[]; next: string | undefined }>

interface ListProps<Row> {
  readonly title: string
  /** Shown if there is nothing to list at all. */
  readonly empty: string
  /** Shown on any other page without rows. */
  readonly noMatch?: string
  readonly load: LoadPage<Row>
  readonly columns: (reload: () => void) => readonly Column<Row>[]
  readonly error?: Error | undefined
}

export function NameList<Row extends { readonly key: string }>(props: ListProps<Row>): VNode {
  const { title, empty, noMatch, load, columns, error } = props
  const [{ prefix, cursors }, setPosition] = useState({ prefix: '', cursors: [] as readonly string[] })
  const page = useLoad((signal) => load(prefix, cursors.at(-1), signal), [prefix, cursors], REFRESH_MS)
  const next = page.data?.next
  const isAll = prefix === '' && cursors.length === 0 && !next
  const subject = title.toLowerCase()
  const none = isAll ? empty : (noMatch ?? `No ${subject} match on this page.`)
  const actions = (
    <input
      type="search"
      aria-label={`Prefix of ${subject}`}
      placeholder="Name starts with…"
      value={prefix}
      onInput={({ currentTarget }) => setPosition({ prefix: currentTarget.value, cursors: [] })}
    />
  )
  return (
    <Panel title={title} actions={actions}>
      <Problem error={error} isSticky />
      <Show of={page} what={subject}>
        {({ rows }) => (
          <Table
            label={title}
            columns={columns(page.reload)}
            rows={rows}
            rowKey={({ key }) => key}
            empty={none}
          />
        )}
      </Show>
      <Pager
        key={prefix}
        starts={cursors}
        next={next}
        onChange={(starts) => setPosition({ prefix, cursors: starts })}
      />
    </Panel>
  )
}
