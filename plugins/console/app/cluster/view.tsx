/** The members of the cluster, their resources, and charts of their calls. */
import type { VNode } from 'preact'
import { useMemo, useRef } from 'preact/hooks'
import type { ConsoleReport } from '../../report.ts'
import { call, hasCode } from '../shared/api.ts'
import { Badge, type Column, Panel, Show, Table } from '../shared/components.tsx'
import { bytes, count, duration } from '../shared/format.ts'
import { useLoad } from '../shared/hooks.ts'
import { type NodeStatus, useStatus } from '../shared/status.ts'
import { Chart } from './chart.tsx'
import { seriesOf } from './series.ts'

interface MemberState {
  readonly role: string
  readonly term: number
  readonly ready: boolean
  readonly version: string
  readonly urls?: { readonly http?: string }
  readonly memory?: { readonly quotaBytes: number; readonly heapQuotaBytes: number }
  readonly reports?: { readonly console?: ConsoleReport }
}

interface Member {
  readonly id: string
  readonly name: string
  readonly address: string
  readonly role: 'voter' | 'learner' | 'process'
  readonly leader: boolean
  readonly lag: number | null
  /** Null if the member does not respond. */
  readonly state: MemberState | null
}

/** A node waits up to a second for a silent member, and the page is to show its loss within two. */
const POLL_MS = 400
/** On PostgreSQL each request reads a table, whose rows change every five seconds. */
const POSTGRES_POLL_MS = 2000
const TIMEOUT_MS = 4000

export function ClusterView(): VNode {
  const status = useStatus()
  /** By member: its calls stay in the charts while it is down. */
  const reports = useRef(new Map<string, ConsoleReport>())
  const load = async (signal: AbortSignal): Promise<Member[]> => {
    const { members } = await call<{ members: Member[] }>('GET', 'cluster', { signal, timeoutMs: TIMEOUT_MS })
    const last = reports.current
    reports.current = new Map()
    for (const { id, state } of members) {
      const report = state?.reports?.console ?? last.get(id)
      if (report !== undefined) reports.current.set(id, report)
    }
    return members
  }
  const loaded = useLoad(load, [], status?.storage.kind === 'postgres' ? POSTGRES_POLL_MS : POLL_MS)
  const isStale = hasCode(loaded.error, 'DISCONNECTED')
  return (
    <Show of={loaded} what="the cluster">
      {(members) => status && <Cluster {...{ status, members, isStale }} reports={reports.current} />}
    </Show>
  )
}

interface ClusterProps {
  readonly status: NodeStatus
  readonly members: readonly Member[]
  /** The node that serves the page does not respond, so the state of the others is unknown. */
  readonly isStale: boolean
}

function Cluster(props: ClusterProps & { readonly reports: ReadonlyMap<string, ConsoleReport> }): VNode {
  const { status, members, isStale, reports } = props
  const responding = members.filter(({ state }) => state !== null).length
  const facts = {
    ...(status.storage.kind === 'postgres'
      ? { Storage: 'PostgreSQL' }
      : { Leader: isStale ? 'unknown' : (leaderOf(members)?.name ?? 'none') }),
    Responding: isStale ? 'unknown' : `${responding} of ${members.length}`,
    Keys: count(status.storage.size),
    Revision: count(status.revision),
  }
  return (
    <>
      {status.waitsFor !== null && <p class="notice warn">This node waits for {status.waitsFor}.</p>}
      <dl class="facts">
        {Object.entries(facts).map(([name, value]) => (
          <div class="panel">
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
      <Panel title="Members">
        <Table label="Members" columns={columnsOf(props)} rows={members} rowKey={({ id }) => id} />
        {status.unsafe.map((text) => (
          <p class="notice warn">{text}</p>
        ))}
      </Panel>
      {reports.size > 0 && (
        <Charts reports={reports} missing={members.filter(({ id }) => !reports.has(id))} />
      )}
    </>
  )
}

/** By the members' own reports: until an election has ended, the serving node still names a leader that is gone. */
function leaderOf(members: readonly Member[]): Member | undefined {
  const term = Math.max(...members.map(({ state }) => state?.term ?? 0))
  return members.find(({ state }) => state?.role === 'leader' && state.term === term)
}

function columnsOf({ status, members, isStale }: ClusterProps): Column<Member>[] {
  const leader = leaderOf(members)
  const stateCell = (member: Member): VNode => {
    const { id, role, state } = member
    if (isStale ? id === status.id : state === null) return <Badge tone="bad">unreachable</Badge>
    if (isStale || state === null) return <Badge>unknown</Badge>
    if (role !== 'process' && member === leader) return <Badge tone="good">leader</Badge>
    if (/candidate/i.test(state.role)) return <Badge tone="warn">candidate</Badge>
    if (!state.ready) return <Badge tone="warn">not ready</Badge>
    return <Badge>{role === 'voter' ? 'follower' : role}</Badge>
  }
  const nameCell = (member: Member): VNode => {
    const url = member.id === status.id ? undefined : consoleOf(member)
    return (
      <>
        <strong>{url === undefined ? member.name : <a href={url}>{member.name}</a>}</strong>
        <div class="muted">{member.address}</div>
      </>
    )
  }
  return [
    { title: 'Member', cell: nameCell },
    { title: 'State', cell: stateCell },
    { title: 'Version', cell: ({ state }) => state?.version ?? '–' },
    { title: 'Lag (entries)', cell: ({ lag }) => (lag === null ? '–' : count(lag)) },
    { title: 'Memory', kind: 'wide', cell: ({ state }) => memoryCell(status.memory, state?.memory) },
    { title: 'Disk', kind: 'wide', cell: ({ state }) => diskCell(state?.reports?.console?.disk) },
  ]
}

/** A member that listens on all addresses is reached at the host of its address for peers. */
function consoleOf({ state, address }: Member): string | undefined {
  const url = state?.reports?.console && state.urls?.http
  if (url === undefined || !/^https?:\/\//.test(url)) return undefined
  const host = address.replace(/:\d+$/, '')
  return `${url.replace(/(?<=\/\/)(?:0\.0\.0\.0|\[::\])/, () => host)}/console`
}

/** Shows the quota that is nearer: that of all data, or that of the part on V8's heap. */
function memoryCell(use: NodeStatus['memory'], quota: MemberState['memory']): VNode | string {
  if (quota === undefined) return '–'
  const isHeap = use.heapUsedBytes / quota.heapQuotaBytes > use.usedBytes / quota.quotaBytes
  const [used, limit] = isHeap ? [use.heapUsedBytes, quota.heapQuotaBytes] : [use.usedBytes, quota.quotaBytes]
  return <Meter share={used / limit} text={`${bytes(used)} of ${bytes(limit)}${isHeap ? ' heap' : ''}`} />
}

function diskCell(disk: ConsoleReport['disk'] | undefined): VNode | string {
  if (disk == null) return '–'
  const { dataBytes, freeBytes, volumeBytes } = disk
  const text = `${bytes(dataBytes)} of data, ${bytes(freeBytes)} of ${bytes(volumeBytes)} free`
  return <Meter share={1 - freeBytes / volumeBytes} text={text} />
}

const Meter = ({ share, text }: { readonly share: number; readonly text: string }): VNode => (
  <div class={`meter ${share >= 0.95 ? 'bad' : share >= 0.8 ? 'warn' : 'accent'}`}>
    {text}
    <div>
      <div style={{ width: `${Math.min(1, share) * 100}%` }} />
    </div>
  </div>
)

function Charts(props: {
  readonly reports: ReadonlyMap<string, ConsoleReport>
  readonly missing: Member[]
}): VNode {
  const { reports, missing } = props
  const { times, reads, writes, failed, medianMs, p99Ms } = useMemo(
    () => seriesOf([...reports.values()]),
    [reports],
  )
  return (
    <>
      <div class="columns">
        <Panel title="Calls per second" actions={<span class="muted">all members</span>}>
          <Chart
            label="Calls per second"
            times={times}
            format={(rate) => count(rate < 10 ? Math.round(rate * 10) / 10 : Math.round(rate))}
            lines={[
              { label: 'Reads', tone: 'accent', values: reads },
              { label: 'Writes', tone: 'good', values: writes },
              { label: 'Failed', tone: 'bad', values: failed },
            ]}
          />
        </Panel>
        <Panel title="Latency" actions={<span class="muted">slowest member</span>}>
          <Chart
            label="Latency"
            times={times}
            format={duration}
            lines={[
              { label: 'Median', tone: 'accent', values: medianMs },
              { label: '99th percentile', tone: 'warn', values: p99Ms },
            ]}
          />
        </Panel>
      </div>
      {missing.length > 0 && (
        <p class="muted">
          The charts lack the calls of {missing.map(({ name }) => name).join(', ')}: a member reports them
          while it runs with the plugin <code>console</code>.
        </p>
      )}
    </>
  )
}
