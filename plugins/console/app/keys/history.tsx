/** The retained changes of a key: who made them, what they changed, and the way back. */
import { Fragment, type VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { Overtaken, useAction } from '../shared/action.tsx'
import { call } from '../shared/api.ts'
import { Badge, Empty, Panel, Problem, Show, Time } from '../shared/components.tsx'
import { confirm, notify } from '../shared/dialogs.tsx'
import { duration, sentence } from '../shared/format.ts'
import { useTokenNames } from '../shared/token-names.ts'
import { Difference } from './difference.tsx'
import { type Entry, refusedValueOf } from './entry.ts'
import { usePaced } from './live.ts'
import { labelOf } from './text.ts'
import { revertOf, useWrite } from './write.ts'

const STEP = 10

/** The value at which retention ends has no type and no time, and neither has one with a `refusal`. */
interface Change {
  readonly type?: 'put' | 'touch' | 'delete' | 'expire'
  readonly revision: number
  readonly time?: number
  readonly value?: unknown
  readonly ttl?: number | null
  readonly actor?: string
  /** The error of the plugin that refuses to read the value. */
  readonly refusal?: Error
  /** Changes may be missing between this one and the next newer one, or the present. */
  readonly isBeforeGap?: boolean
}

interface HistoryPage {
  readonly changes: readonly Change[]
  readonly next: number | null
  readonly oldest: number
  readonly earliest?: Change
  readonly beforeGap?: number
}

/** A page that would begin with a value which a plugin refuses has only that change. */
async function loadPage(
  query: { readonly key: string; readonly before: number | undefined; readonly limit: number },
  signal: AbortSignal,
): Promise<HistoryPage> {
  try {
    return await call<HistoryPage>('GET', 'history', { query, signal })
  } catch (error) {
    const refused = refusedValueOf(error)
    if (refused === undefined) throw error
    const { revision, refusal } = refused
    return { changes: [{ revision, refusal }], next: revision, oldest: 0 }
  }
}

/** False if the key has no known changes. It loads only one page, so a long search of the history counts as true. */
export async function mayHaveHistory(key: string, signal: AbortSignal): Promise<boolean> {
  const { changes, earliest, next, beforeGap } = await loadPage({ key, before: undefined, limit: 1 }, signal)
  return changes.length > 0 || earliest !== undefined || next !== null || beforeGap !== undefined
}

/** Loads one change more than is shown, as the base of the last difference. A page of the API may be short. */
async function loadHistory(
  key: string,
  shown: number,
  signal: AbortSignal,
): Promise<HistoryPage & { shown: number }> {
  const changes: Change[] = []
  let isBeforeGap = false
  let oldest = 0
  for (let before: number | undefined; ;) {
    const query = { key, before, limit: Math.min(1000, shown + 1 - changes.length) }
    const page: HistoryPage = await loadPage(query, signal)
    for (const change of [...page.changes, ...(page.earliest ? [page.earliest] : [])]) {
      changes.push({ ...change, isBeforeGap })
      isBeforeGap = false
    }
    // With nothing beyond a gap, the history ends at that gap.
    if (!isBeforeGap) oldest = page.oldest
    isBeforeGap ||= page.beforeGap !== undefined
    before = page.next ?? page.beforeGap
    if (before === undefined || changes.length > shown) return { ...page, changes, oldest, shown }
  }
}

interface RowProps {
  readonly change: Change
  readonly previous: Change | undefined
  readonly actorName: string | undefined
  readonly isNewest: boolean
  /** The value that the button writes: for the current value, the one before it. */
  readonly target: Change | undefined
  readonly onRevert: (target: Change) => void
}

function Row({ change, previous, actorName, isNewest, target, onRevert }: RowProps): VNode {
  const { type, revision, time, value, ttl, actor, refusal } = change
  const [chosen, setOpen] = useState<boolean>()
  const isOpen = chosen ?? isNewest
  return (
    <details open={isOpen} onToggle={({ currentTarget: { open } }) => open !== isOpen && setOpen(open)}>
      <summary>
        <strong>Revision {revision}</strong>{' '}
        {value === undefined ? (
          <Badge tone="bad">{refusal ? 'unreadable' : type}</Badge>
        ) : (
          <Badge>{type ?? 'oldest known value'}</Badge>
        )}{' '}
        <span class="muted">
          {time !== undefined && <Time at={time} />}
          {actor !== undefined && ' '}
          {actor !== undefined && (
            <span class="actor" title={actor}>
              by {actorName ?? actor}
            </span>
          )}
          {ttl != null && `, TTL ${duration(ttl * 1000)}`}
        </span>
      </summary>
      {isOpen &&
        (refusal ? (
          <p class="muted">{sentence(refusal.message)}</p>
        ) : (
          <Difference before={previous?.value} after={value} />
        ))}
      {target?.value !== undefined && (
        <button onClick={() => onRevert(target)}>
          {target === change ? `Revert to revision ${revision}…` : 'Undo this change…'}
        </button>
      )}
    </details>
  )
}

/** The change directly before the one at this index, if it is known. */
function previousOf(changes: readonly Change[], at: number): Change | undefined {
  return changes[at + 1]?.isBeforeGap ? undefined : changes[at + 1]
}

/** Undefined while the history lags behind the key: its newest change is then not the one that would be undone. */
function undoTarget(changes: readonly Change[], entry: Entry): Change | undefined {
  const [newest] = changes
  const exists = newest?.value !== undefined || newest?.refusal !== undefined
  return entry.revision === (exists ? newest.revision : 0) ? previousOf(changes, 0) : undefined
}

interface HistoryProps {
  readonly name: string
  readonly entry: Entry
  readonly mayRevert: boolean
  readonly onRevert: () => void
}

export function History({ name, entry, mayRevert, onRevert }: HistoryProps): VNode {
  const wanted = useRef(STEP)
  const history = usePaced((signal) => loadHistory(name, wanted.current, signal), [name])
  useEffect(() => history.refresh(), [entry.revision])
  const names = useTokenNames(history.data?.changes.map(({ actor }) => actor))
  const { run, error, anyway } = useAction()
  const reverting = `Reverting ${labelOf(name)}`
  const write = useWrite(reverting, entry)

  async function revert(target: Change, isForced = false): Promise<void> {
    const isReverted = await write(revertOf({ key: name, base: entry, isForced }, target), () => {
      onRevert()
      notify(`Reverted to revision ${target.revision}.`)
    })
    if (isReverted) return
    onRevert()
    throw new Overtaken('reverted', 'Revert anyway', () => revert(target, true))
  }

  async function askToRevert(target: Change): Promise<void> {
    const { revision, value, ttl } = target
    const text = (
      <div class="stack">
        <p>
          <code>{labelOf(name)}</code> gets that value again, and{' '}
          {ttl == null ? 'does not expire' : `expires in ${duration(ttl * 1000)}`}.
        </p>
        <Difference before={entry.value} after={value} />
      </div>
    )
    if (await confirm({ title: `Revert to revision ${revision}?`, text, action: 'Revert' }))
      await revert(target)
  }

  function showOlder(): void {
    wanted.current += STEP
    history.reload()
  }

  return (
    <Panel title="History">
      <Problem error={error} />
      {anyway && <div class="toolbar">{anyway}</div>}
      <Show of={history} what="the history">
        {({ changes, shown, oldest }) => (
          <div class="history">
            {changes.slice(0, shown).map((change, at) => (
              <Fragment key={change.revision}>
                {change.isBeforeGap && <p class="muted">Changes may be missing here.</p>}
                <Row
                  change={change}
                  previous={previousOf(changes, at)}
                  actorName={names?.get(change.actor ?? '')}
                  isNewest={at === 0}
                  target={
                    !mayRevert
                      ? undefined
                      : at === 0 && !change.isBeforeGap
                        ? undoTarget(changes, entry)
                        : change
                  }
                  onRevert={(target) => run(reverting, () => askToRevert(target))}
                />
              </Fragment>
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
