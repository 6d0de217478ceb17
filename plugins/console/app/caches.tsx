/** Lists the caches that the token may read, with their sizes and a button to clear each. */
import type { VNode } from 'preact'
import { may, usePermissions } from './keys/permissions.ts'
import { labelOf } from './keys/text.ts'
import { useAction } from './shared/action.tsx'
import { call } from './shared/api.ts'
import { type Column, Panel, Problem, Show, Table } from './shared/components.tsx'
import { confirm, notify } from './shared/dialogs.tsx'
import { bytes, count } from './shared/format.ts'
import { useLoad } from './shared/hooks.ts'

const REFRESH_MS = 2000

interface Cache {
  readonly name: string
  readonly items: number
  readonly bytes: number
}

interface CacheList {
  readonly caches: readonly Cache[]
  readonly bytes: number
  readonly maxBytes: number
}

const COLUMNS: readonly Column<Cache>[] = [
  { title: 'Cache', kind: 'wide', cell: ({ name }) => <span class="mono">{labelOf(name)}</span> },
  { title: 'Items', kind: 'number', cell: ({ items }) => count(items) },
  { title: 'Size', kind: 'number', cell: (cache) => bytes(cache.bytes) },
]

async function clear(name: string): Promise<void> {
  const text = 'All items of this cache are deleted, and the application has to load them again.'
  if (!(await confirm({ title: `Clear ${labelOf(name)}?`, text, action: 'Clear' }))) return
  await call('POST', 'caches/clear', { body: { name } })
  notify(`Cleared ${labelOf(name)}.`)
}

export function CachesView(): VNode {
  const list = useLoad((signal) => call<CacheList>('GET', 'caches/list', { signal }), [], REFRESH_MS)
  const { data: permissions } = usePermissions()
  const { run, isBusy, error } = useAction()
  const actions: Column<Cache> = {
    title: 'Actions',
    kind: 'actions',
    cell: ({ name }) =>
      permissions !== undefined &&
      may(permissions, 'write', `cache/${name}`) && (
        <button
          aria-disabled={isBusy}
          onClick={() => run(`Clearing ${labelOf(name)}`, () => clear(name).finally(list.reload))}
        >
          Clear…
        </button>
      ),
  }
  const usage = list.data && (
    <span class="muted">
      {bytes(list.data.bytes)} of {bytes(list.data.maxBytes)} used
    </span>
  )
  return (
    <Panel title="Caches" actions={usage}>
      <Problem error={error} isSticky />
      <Show of={list} what="caches">
        {({ caches }) => (
          <Table
            label="Caches"
            columns={[...COLUMNS, actions]}
            rows={caches}
            rowKey={({ name }) => name}
            empty="No caches."
          />
        )}
      </Show>
    </Panel>
  )
}
