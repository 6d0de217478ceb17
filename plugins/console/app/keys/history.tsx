/** The retained changes of a key: who made them, what they changed, and the way back. */
import type { VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { call } from '../shared/api.ts'
import { Badge, Empty, Panel, Problem, Show, Time } from '../shared/components.tsx'
import { confirm, notify } from '../shared/dialogs.tsx'
import { duration } from '../shared/format.ts'
import { useAction, useLoad } from '../shared/hooks.ts'
import { Difference } from './difference.tsx'
import type { Entry } from './entry.ts'
import { usePaced } from './live.ts'
import { labelOf } from './text.ts'

const STEP = 10

/** The value at which retention ends has no type and no time. */
interface Change {
  readonly type?: 'put' | 'touch' | 'delete' | 'expire'
  readonly revision: number
  readonly time?: number
  readonly value?: unknown
  readonly ttl?: number | null
  readonly actor?: string
}

interface HistoryPage {
  readonly changes: readonly Change[]
  readonly next: number | null
  readonly oldest: number
  readonly earliest?: Change
}

/** Loads one change more than is shown, as the base of the last difference. A page of the API may be short. */
async function loadHistory(
  key: string,
  shown: number,
  signal: AbortSignal,
): Promise<HistoryPage & { shown: number }> {
  const changes: Change[] = []
  for (let before: number | undefined; ;) {
    const query = { key, before, limit: Math.min(1000, shown + 1 - changes.length) }
    const page: HistoryPage = await call('GET', 'history', { query, signal })
    changes.push(...page.changes, ...(page.earliest ? [page.earliest] : []))
    if (page.next === null || changes.length > shown) return { ...page, changes, shown }
    before = page.next
  }
}

/** The names of tokens by actor. Only an admin may list them, and a refusal would be an entry in the audit log. */
async function loadNames(signal: AbortSignal): Promise<ReadonlyMap<string, string>> {
  const { allowed } = await call<{ allowed: boolean }>('GET', 'can-i', {
    query: { permission: 'admin' },
    signal,
  })
  const tokens = allowed ? await call<{ id: string; name: string }[]>('GET', 'tokens', { signal }) : []
  return new Map(tokens.map(({ id, name }) => [`token:${id}`, name]))
}

interface RowProps {
  readonly change: Change
  readonly previous: Change | undefined
  readonly actorName: string | undefined
  readonly isNewest: boolean
  readonly onRevert: (() => void) | undefined
}

function Row({ change, previous, actorName, isNewest, onRevert }: RowProps): VNode {
  const { type, revision, time, value, ttl, actor } = change
  const [chosen, setOpen] = useState<boolean>()
  const isOpen = chosen ?? isNewest
  return (
    <details open={isOpen} onToggle={({ currentTarget: { open } }) => open !== isOpen && setOpen(open)}>
      <summary>
        <strong>Revision {revision}</strong>{' '}
        {value === undefined ? (
          <Badge tone="bad">{type}</Badge>
        ) : (
          <Badge>{type ?? 'oldest known value'}</Badge>
        )}{' '}
        <span class="muted">
          {time !== undefined && <Time at={time} />}{' '}
          {actor !== undefined && (
            <span class="actor" title={actor}>
              by {actorName ?? actor}
            </span>
          )}
          {ttl != null && `, TTL ${duration(ttl * 1000)}`}
        </span>
      </summary>
      {isOpen && <Difference before={previous?.value} after={value} />}
      {onRevert && <button onClick={onRevert}>Revert to revision {revision}…</button>}
    </details>
  )
}

interface HistoryProps {
  readonly name: string
  readonly entry: Entry
  readonly onRevert: () => void
}

export function History({ name, entry, onRevert }: HistoryProps): VNode {
  const wanted = useRef(STEP)
  const history = usePaced((signal) => loadHistory(name, wanted.current, signal), [name])
  useEffect(() => history.refresh(), [entry.revision])
  const actors = [...new Set(history.data?.changes.flatMap(({ actor }) => actor ?? []))].sort().join()
  const names = useLoad(async (signal) => (actors === '' ? undefined : loadNames(signal)), [actors]).data
  const { run, error } = useAction()

  async function revert({ revision, value, ttl }: Change): Promise<void> {
    const text = (
      <div class="stack">
        <p>
          <code>{labelOf(name)}</code> gets that value again, and{' '}
          {ttl == null ? 'does not expire' : `expires in ${duration(ttl * 1000)}`}.
        </p>
        <Difference before={entry.value} after={value} />
      </div>
    )
    if (!(await confirm({ title: `Revert to revision ${revision}?`, text, action: 'Revert' }))) return
    const body = { key: name, revision, ifRevision: entry.revision }
    const { ok } = await call<{ ok: boolean }>('POST', 'revert', { body })
    onRevert()
    if (!ok) throw new Error('The key has changed meanwhile, and was not reverted.')
    notify(`Reverted to revision ${revision}.`)
  }

  function showOlder(): void {
    wanted.current += STEP
    history.reload()
  }

  return (
    <Panel title="History">
      <Problem error={error} />
      <Show of={history} what="the history">
        {({ changes, shown, oldest }) => (
          <div class="history">
            {changes.slice(0, shown).map((change, at) => (
              <Row
                key={change.revision}
                change={change}
                previous={changes[at + 1]}
                actorName={names?.get(change.actor ?? '')}
                isNewest={at === 0}
                onRevert={
                  change.value === undefined || change.revision === entry.revision
                    ? undefined
                    : () => run(() => revert(change))
                }
              />
            ))}
            {changes.length === 0 && <Empty>No changes of this key are known.</Empty>}
            {changes.length > shown ? (
              <button onClick={showOlder}>Show older changes</button>
            ) : (
              oldest > 0 && <p class="muted">Changes up to revision {oldest} are no longer kept.</p>
            )}
          </div>
        )}
      </Show>
    </Panel>
  )
}
