/** The tokens of the cluster: list, create, rotate and revoke. */
import type { VNode } from 'preact'
import { useMemo, useRef, useState } from 'preact/hooks'
import { useAction } from '../shared/action.tsx'
import { call } from '../shared/api.ts'
import { Badge, type Column, Empty, Panel, Problem, Show, Table, Time } from '../shared/components.tsx'
import { count } from '../shared/format.ts'
import { useLoad } from '../shared/hooks.ts'
import { Pager } from '../shared/pager.tsx'
import { idIn, isOwn, revoke, rotate } from './actions.tsx'
import { NewToken } from './form.tsx'
import { GrantText, type Token } from './permissions.tsx'

const PAGE_SIZE = 50
/** The API has no pages, so each refresh loads all tokens. */
const REFRESH_MS = 5000
/** Maximum number of grants that a row shows before it is expanded. */
const SHOWN_GRANTS = 4

interface Listed extends Token {
  readonly expiresAtMs: number | null
}

/** The newest first. */
async function loadTokens(signal: AbortSignal): Promise<Listed[]> {
  const tokens = await call<Token[]>('GET', 'tokens', { signal })
  const nowMs = Date.now()
  return tokens
    .map((token) => ({
      ...token,
      expiresAtMs: token.expiresIn === null ? null : nowMs + token.expiresIn * 1000,
    }))
    .sort((a, b) => b.createdAt - a.createdAt)
}

/** A whole token is found by its id, for the user who has only a leaked secret. */
function matching(tokens: readonly Listed[], search: string): readonly Listed[] {
  const part = (idIn(search.trim()) ?? search.trim().replace(/^token:/, '')).toLowerCase()
  return tokens.filter(({ name, id, roles, grants }) =>
    [name, id, ...roles, ...grants.map(({ prefix }) => prefix)].some((text) =>
      text.toLowerCase().includes(part),
    ),
  )
}

function permissionsCell({ roles, grants }: Token): VNode {
  if (roles.length + grants.length === 0) return <span class="muted">none</span>
  const lines = grants.map((grant) => (
    <div>
      <GrantText grant={grant} />
    </div>
  ))
  return (
    <>
      {roles.map((role) => (
        <>{role === 'admin' ? <Badge tone="warn">{role}</Badge> : <Badge>{role}</Badge>} </>
      ))}
      {lines.slice(0, SHOWN_GRANTS)}
      {lines.length > SHOWN_GRANTS && (
        <details>
          <summary>{count(lines.length - SHOWN_GRANTS)} more</summary>
          {lines.slice(SHOWN_GRANTS)}
        </details>
      )}
    </>
  )
}

const timeCell = (atMs: number | null, otherwise: string): VNode =>
  atMs === null ? <span class="muted">{otherwise}</span> : <Time at={atMs} />

export function TokensView(): VNode {
  const list = useLoad(loadTokens, [], REFRESH_MS)
  const { run, isBusy, error } = useAction()
  const [isCreating, setCreating] = useState(false)
  const opener = useRef<HTMLButtonElement>(null)
  const closeForm = (): void => {
    setCreating(false)
    opener.current?.focus()
  }
  // Not in the route, because it may be a secret.
  const [search, setSearch] = useState('')
  const [wantedStarts, setStarts] = useState<readonly number[]>([])
  const matches = useMemo(() => matching(list.data ?? [], search), [list.data, search])
  // A revocation may have emptied the last page.
  const starts = wantedStarts.filter((at) => at < matches.length)
  const start = starts.at(-1) ?? 0
  const end = start + PAGE_SIZE
  const columns: Column<Listed>[] = [
    {
      title: 'Name',
      kind: 'wide',
      cell: (token) => (
        <>
          <strong>{token.name}</strong> {isOwn(token) && <Badge tone="good">signed in</Badge>}
          <div class="muted mono">{token.id}</div>
        </>
      ),
    },
    { title: 'Roles and grants', kind: 'wide', cell: permissionsCell },
    { title: 'Created', cell: ({ createdAt }) => <Time at={createdAt} /> },
    { title: 'Last used', cell: ({ usedAt }) => timeCell(usedAt, 'not recorded') },
    { title: 'Expires', cell: ({ expiresAtMs }) => timeCell(expiresAtMs, 'never') },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (token) => (
        <>
          <button
            aria-disabled={isBusy}
            onClick={() => run(`Rotating ${token.name}`, () => rotate(token, list.reload))}
          >
            Rotate…
          </button>{' '}
          <button
            aria-disabled={isBusy}
            onClick={() => run(`Revoking ${token.name}`, () => revoke(token, list.reload))}
          >
            Revoke…
          </button>
        </>
      ),
    },
  ]
  const actions = (
    <>
      <input
        type="search"
        class="token-search"
        aria-label="Search"
        placeholder="Name, id, role or prefix"
        autocomplete="off"
        spellcheck={false}
        onInput={({ currentTarget }) => (setSearch(currentTarget.value), setStarts([]))}
      />
      <button ref={opener} class="primary" aria-expanded={isCreating} onClick={() => setCreating(true)}>
        New token
      </button>
    </>
  )
  return (
    <>
      {isCreating && <NewToken onAttempt={list.reload} onClose={closeForm} />}
      <Panel title="Tokens" actions={actions}>
        <Problem error={error} isSticky />
        <Show of={list} what="tokens">
          {(all) =>
            matches.length === 0 ? (
              <Empty>No tokens match.</Empty>
            ) : (
              <>
                <p class="muted" role="status">
                  {matches.length < all.length && `${count(matches.length)} of `}
                  {all.length === 1 ? '1 token' : `${count(all.length)} tokens, newest first`}.
                </p>
                <Table
                  label="Tokens"
                  columns={columns}
                  rows={matches.slice(start, end)}
                  rowKey={({ id }) => id}
                />
                <Pager
                  key={search}
                  starts={starts}
                  next={end < matches.length ? end : undefined}
                  onChange={setStarts}
                />
              </>
            )
          }
        </Show>
      </Panel>
    </>
  )
}
