/** The last and the next run of each schedule. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { labelOf } from './keys/text.ts'
import { call } from './shared/api.ts'
import { Badge, type Column, NeedsPlugin, Panel, Show, Table, Time } from './shared/components.tsx'
import { count, excerpt } from './shared/format.ts'
import { useLoad } from './shared/hooks.ts'
import { Pager } from './shared/pager.tsx'

const PAGE_SIZE = 50
const REFRESH_MS = 2000
/** A planned time may be this far in the past without a warning: clocks differ, and the list is not live. */
const OVERDUE_MS = 60_000

const TONES = { running: undefined, ok: 'good', failed: 'bad', lost: 'bad' } as const

interface Run {
  readonly plannedMs: number
  readonly host: string
  readonly pid: number
  readonly outcome: keyof typeof TONES
  readonly error?: string
}

interface Schedule {
  readonly name: string
  readonly cron: string
  readonly timeZone: string
  readonly nextMs: number | null
  readonly last: Run | null
  readonly waiting: number
  readonly counts: Readonly<Record<string, number>>
}

const outcomeOf = ({ outcome, error }: Run): VNode => (
  <>
    <Badge tone={TONES[outcome]}>{outcome}</Badge> {error !== undefined && excerpt(error)}
  </>
)

const nextOf = ({ nextMs, waiting }: Schedule): VNode => (
  <>
    {nextMs === null ? 'none' : <Time at={nextMs} />}{' '}
    {waiting > 0 && <Badge tone="warn">{count(waiting)} waiting</Badge>}{' '}
    {nextMs !== null && nextMs < Date.now() - OVERDUE_MS && <Badge tone="warn">overdue</Badge>}
  </>
)

const countsOf = ({ counts }: Schedule): string =>
  Object.entries(counts)
    .flatMap(([outcome, runs]) => (runs > 0 ? `${count(runs)} ${outcome}` : []))
    .join(', ')

const COLUMNS: readonly Column<Schedule>[] = [
  { title: 'Schedule', kind: 'wide', cell: ({ name }) => <span class="mono">{labelOf(name)}</span> },
  {
    title: 'Cron',
    cell: ({ cron, timeZone }) => (
      <>
        <code>{excerpt(cron)}</code> {excerpt(timeZone)}
      </>
    ),
  },
  { title: 'Last run', cell: ({ last }) => (last === null ? 'never' : <Time at={last.plannedMs} />) },
  { title: 'Outcome', kind: 'wide', cell: ({ last }) => last && outcomeOf(last) },
  { title: 'Process', cell: ({ last }) => last && `${excerpt(last.host)}, pid ${last.pid}` },
  { title: 'Next run', cell: nextOf },
  { title: 'Runs', cell: countsOf },
]

function ScheduleList(): VNode {
  const [{ prefix, cursors }, setPosition] = useState({ prefix: '', cursors: [] as readonly string[] })
  const query = { prefix, after: cursors.at(-1), limit: PAGE_SIZE + 1 }
  const page = useLoad(
    (signal) => call<Schedule[]>('GET', 'schedules', { query, signal }),
    [prefix, cursors],
    REFRESH_MS,
  )
  const next =
    page.data !== undefined && page.data.length > PAGE_SIZE ? page.data[PAGE_SIZE - 1]!.name : undefined
  const isAll = prefix === '' && cursors.length === 0
  const actions = (
    <input
      type="search"
      aria-label="Prefix of schedules"
      placeholder="Name starts with…"
      value={prefix}
      onInput={({ currentTarget }) => setPosition({ prefix: currentTarget.value, cursors: [] })}
    />
  )
  return (
    <Panel title="Schedules" actions={actions}>
      <Show of={page} what="schedules" empty={isAll ? 'There are no schedules.' : 'No schedules match.'}>
        {(rows) => (
          <Table
            label="Schedules"
            columns={COLUMNS}
            rows={rows.slice(0, PAGE_SIZE)}
            rowKey={({ name }) => name}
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

export const SchedulesView = (): VNode => (
  <NeedsPlugin name="coordination">
    <ScheduleList />
  </NeedsPlugin>
)
