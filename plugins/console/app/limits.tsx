/** The counters of rate limits: find a key, and reset it. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { grantedWithin, type Permissions } from '../keys-api.ts'
import { forbidden, may, usePermissions } from './keys/permissions.ts'
import { labelOf, quoted } from './keys/text.ts'
import { useAction } from './shared/action.tsx'
import { call } from './shared/api.ts'
import { Badge, type Column, Panel, Problem, Show, Table } from './shared/components.tsx'
import { confirm, notify } from './shared/dialogs.tsx'
import { count, duration } from './shared/format.ts'
import { useLoad } from './shared/hooks.ts'
import { Pager } from './shared/pager.tsx'

const PAGE_SIZE = 50
const REFRESH_MS = 2000
/** The permissions for a counter are those for its key with this prefix. */
const LIMITS = 'limits/'

interface Counter {
  readonly key: string
  readonly algorithm: string
  /** In seconds; 0 for a counter without a limit. */
  readonly window: number
  readonly used: number
  readonly resetMs: number
  readonly blockedMs: number
}

interface CounterPage {
  readonly counters: readonly Counter[]
  readonly next: string | null
}

const COLUMNS: readonly Column<Counter>[] = [
  {
    title: 'Key',
    kind: 'wide',
    cell: ({ key, blockedMs }) => (
      <>
        <span class="mono">{labelOf(key)}</span>{' '}
        {blockedMs > 0 && <Badge tone="bad">blocked for {duration(blockedMs)}</Badge>}
      </>
    ),
  },
  { title: 'Algorithm', cell: ({ algorithm }) => algorithm },
  { title: 'Window', kind: 'number', cell: ({ window }) => window > 0 && duration(window * 1000) },
  { title: 'Used', kind: 'number', cell: ({ used }) => count(used) },
  { title: 'Ends in', kind: 'number', cell: ({ resetMs }) => duration(resetMs) },
]

async function reset(key: string): Promise<void> {
  const text = 'All counters of this key start again at zero, and its block ends.'
  if (!(await confirm({ title: `Reset ${labelOf(key)}?`, text, action: 'Reset' }))) return
  const result = await call<{ reset: boolean }>('POST', 'limits/reset', { body: { key } })
  notify(result.reset ? `Reset ${labelOf(key)}.` : `${labelOf(key)} had no counter any more.`)
}

function Counters({
  permissions,
  prefix,
}: {
  readonly permissions: Permissions
  readonly prefix: string
}): VNode {
  const [starts, setStarts] = useState<readonly string[]>([])
  const query = { prefix, after: starts.at(-1), limit: PAGE_SIZE }
  const page = useLoad(
    (signal) => call<CounterPage>('GET', 'limits/list', { query, signal }),
    [starts],
    REFRESH_MS,
  )
  const { run, isBusy, error } = useAction()
  const actions: Column<Counter> = {
    title: 'Actions',
    kind: 'actions',
    cell: ({ key }) =>
      may(permissions, 'write', LIMITS + key) && (
        <button
          aria-disabled={isBusy}
          onClick={() => run(`Resetting ${labelOf(key)}`, () => reset(key).finally(page.reload))}
        >
          Reset…
        </button>
      ),
  }
  const none = `No ${starts.length > 0 ? 'further ' : ''}counters${prefix && ` begin with ${quoted(prefix)}`}.`
  return (
    <>
      <Problem error={error} isSticky />
      <Show of={page} what="counters">
        {({ counters }) => (
          <Table
            label="Counters"
            columns={[...COLUMNS, actions]}
            rows={counters}
            rowKey={({ key, algorithm, window }) => `${algorithm} ${window} ${key}`}
            empty={none}
          />
        )}
      </Show>
      <Pager starts={starts} next={page.data?.next ?? undefined} onChange={setStarts} />
    </>
  )
}

function Limits({ permissions }: { readonly permissions: Permissions }): VNode {
  // The node lists a prefix only for a token that may read all of it.
  const readable = grantedWithin(permissions.read, LIMITS).map((part) => part.slice(LIMITS.length))
  const [prefix, setPrefix] = useState(readable[0] ?? '')
  const refused =
    readable.length === 0
      ? `read below ${quoted(LIMITS)}`
      : `list these counters, only those that begin with ${readable.map(quoted).join(' or ')}`
  const search = (
    <input
      type="search"
      aria-label="Prefix of keys"
      placeholder="Key starts with…"
      spellcheck={false}
      autocapitalize="off"
      value={prefix}
      onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
    />
  )
  return (
    <Panel title="Rate limits" actions={search}>
      {may(permissions, 'read', LIMITS + prefix) ? (
        <Counters key={prefix} permissions={permissions} prefix={prefix} />
      ) : (
        <Problem error={forbidden(refused)} />
      )}
    </Panel>
  )
}

export const LimitsView = (): VNode => (
  <Show of={usePermissions()} what="counters">
    {(permissions) => <Limits permissions={permissions} />}
  </Show>
)
