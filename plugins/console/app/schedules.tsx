/** The last and the next run of each schedule: run it now, pause and resume it. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { may, useRights } from './keys/rights.ts'
import { labelOf } from './keys/text.ts'
import { call } from './shared/api.ts'
import { Badge, type Column, Panel, Problem, Show, Table, Time } from './shared/components.tsx'
import { confirm, notify } from './shared/dialogs.tsx'
import { count, duration, excerpt } from './shared/format.ts'
import { useAction, useLoad } from './shared/hooks.ts'
import { Pager } from './shared/pager.tsx'

const PAGE_SIZE = 50
const REFRESH_MS = 2000
/** A planned time may be this far in the past without a warning: clocks differ, and the list is not live. */
const OVERDUE_MS = 60_000

const TONES = { running: undefined, ok: 'good', failed: 'bad', interrupted: 'bad', lost: 'bad' } as const

interface Run {
  readonly plannedMs: number
  readonly attempt?: number
  readonly isManual?: true
  readonly startedMs: number
  readonly endedMs?: number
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
  readonly lastMissedMs?: number | null
  /** Absent if the node is of a version that cannot run, pause or resume a schedule. COMPAT(wire, e996b295) */
  readonly isPaused?: boolean
  readonly waiting: number
  readonly counts: Readonly<Record<string, number>>
}

const lastOf = ({ plannedMs, isManual, attempt }: Run): VNode => (
  <>
    <Time at={plannedMs} /> {isManual && <Badge>manual</Badge>}{' '}
    {attempt !== undefined && <Badge tone="warn">attempt {attempt}</Badge>}
  </>
)

/** The end of a run whose process has died is unknown. */
function durationOf({ startedMs, endedMs, outcome }: Run): string | undefined {
  const until = (atMs: number): string => duration(Math.max(0, atMs - startedMs))
  if (outcome === 'running') return `${until(Date.now())} so far`
  return endedMs === undefined ? undefined : until(endedMs)
}

const outcomeOf = ({ outcome, error }: Run): VNode => (
  <>
    <Badge tone={TONES[outcome]}>{outcome}</Badge> {error !== undefined && excerpt(error)}
  </>
)

const nextOf = ({ nextMs, waiting, isPaused }: Schedule): VNode => (
  <>
    {isPaused ? <Badge tone="warn">paused</Badge> : nextMs === null ? 'none' : <Time at={nextMs} />}{' '}
    {waiting > 0 && <Badge tone="warn">{count(waiting)} waiting</Badge>}{' '}
    {!isPaused && nextMs !== null && nextMs < Date.now() - OVERDUE_MS && <Badge tone="warn">overdue</Badge>}
  </>
)

const countsOf = ({ counts }: Schedule): string =>
  Object.entries(counts)
    .flatMap(([outcome, runs]) => (runs > 0 ? `${count(runs)} ${outcome}` : []))
    .join(', ')

const runsOf = (schedule: Schedule): VNode => (
  <>
    {countsOf(schedule)}
    {typeof schedule.lastMissedMs === 'number' && (
      <p class="muted">
        last missed <Time at={schedule.lastMissedMs} />
      </p>
    )}
  </>
)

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
  { title: 'Last run', cell: ({ last }) => (last === null ? 'never' : lastOf(last)) },
  { title: 'Duration', kind: 'number', cell: ({ last }) => last && durationOf(last) },
  { title: 'Outcome', kind: 'wide', cell: ({ last }) => last && outcomeOf(last) },
  { title: 'Process', cell: ({ last }) => last && `${excerpt(last.host)}, pid ${last.pid}` },
  { title: 'Next run', cell: nextOf },
  { title: 'Runs', cell: runsOf },
]

async function runNow({ name }: Schedule): Promise<void> {
  const text = 'The job starts in one of the processes of the schedule, once no other run is in progress.'
  if (!(await confirm({ title: `Run ${labelOf(name)} now?`, text, action: 'Run now' }))) return
  await call('POST', 'schedules/run', { body: { name } })
  notify(`Requested a run of ${labelOf(name)}.`)
}

async function pauseOrResume({ name, isPaused }: Schedule): Promise<void> {
  await call('POST', `schedules/${isPaused ? 'resume' : 'pause'}`, { body: { name } })
  notify(`${isPaused ? 'Resumed' : 'Paused'} ${labelOf(name)}.`)
}

export function SchedulesView(): VNode {
  const [{ prefix, cursors }, setPosition] = useState({ prefix: '', cursors: [] as readonly string[] })
  const query = { prefix, after: cursors.at(-1), limit: PAGE_SIZE + 1 }
  const page = useLoad(
    (signal) => call<Schedule[]>('GET', 'schedules', { query, signal }),
    [prefix, cursors],
    REFRESH_MS,
  )
  const next =
    page.data !== undefined && page.data.length > PAGE_SIZE ? page.data[PAGE_SIZE - 1]!.name : undefined
  const { data: rights } = useRights()
  const { run, isBusy, error } = useAction()
  const button = (label: string, work: () => Promise<void>): VNode => (
    <button aria-disabled={isBusy} onClick={() => run(() => work().finally(page.reload))}>
      {label}
    </button>
  )
  const buttons: Column<Schedule> = {
    title: 'Actions',
    kind: 'actions',
    cell: (schedule) =>
      schedule.isPaused !== undefined &&
      rights !== undefined &&
      may(rights, 'write', `schedules/${schedule.name}/`) && (
        <>
          {button('Run now…', () => runNow(schedule))}{' '}
          {button(schedule.isPaused ? 'Resume' : 'Pause', () => pauseOrResume(schedule))}
        </>
      ),
  }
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
      <Problem error={error} isSticky />
      <Show of={page} what="schedules" empty={isAll ? 'There are no schedules.' : 'No schedules match.'}>
        {(rows) => (
          <Table
            label="Schedules"
            columns={[...COLUMNS, buttons]}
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
