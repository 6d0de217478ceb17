/** The members of the cluster, their resources, and charts of their calls. */
import type { VNode } from 'preact'
import { useMemo, useRef } from 'preact/hooks'
import type { ConsoleReport } from '../../report.ts'
import { ApiError } from '../shared/api.ts'
import { Badge, type Column, Panel, Problem, Show, Table } from '../shared/components.tsx'
import { bytes, count, duration, zoneAt } from '../shared/format.ts'
import { type Member, type MemberState, useMembers } from '../shared/members.ts'
import { type NodeStatus, useStatus } from '../shared/status.ts'
import { AutopilotSteps } from './autopilot.tsx'
import { Chart } from './chart.tsx'
import { consoleUrlOf } from './console-url.ts'
import { quorumOf } from './health.ts'
import { seriesOf } from './series.ts'

const NO_READ = new ApiError({
  code: 'FORBIDDEN',
  message: 'this view needs the permission read on any prefix',
})

export function ClusterView(): VNode {
  const status = useStatus()
  const loaded = useMembers()
  const { data, error, isDisconnected } = loaded
  /** By member: its calls stay in the charts while it is down. */
  const last = useRef(new Map<string, ConsoleReport>())
  const reports = useMemo(() => {
    const reportsById = new Map<string, ConsoleReport>()
    for (const { id, state } of data ?? []) {
      const report = state?.reports?.console ?? last.current.get(id)
      if (report !== undefined) reportsById.set(id, report)
    }
    return (last.current = reportsById)
  }, [data])
  if (status === undefined) return <Problem error={NO_READ} />
  const cluster = (members: readonly Member[], isStale: boolean): VNode => (
    <Cluster {...{ status, members, isStale, isDisconnected, reports }} />
  )
  // The states of the processes are in the database, so the node has none or old ones. The frame says why.
  if (status.storage.kind === 'postgres' && status.cluster.leader === null)
    return cluster(listedProcesses(status), true)
  return (
    <Show of={loaded} what="the cluster">
      {(members) => cluster(members, isDisconnected || error !== undefined)}
    </Show>
  )
}

const listedProcesses = ({ cluster }: NodeStatus): Member[] =>
  cluster.nodes.map(({ id, name, address }) => ({
    id,
    name,
    address,
    role: 'process',
    lag: null,
    state: null,
  }))

interface ClusterProps {
  readonly status: NodeStatus
  readonly members: readonly Member[]
  /** The node has not told the current state of the members. */
  readonly isStale: boolean
  /** The node that serves the page does not respond. */
  readonly isDisconnected: boolean
}

type Fact = readonly [name: string, value: string, tone?: 'warn' | 'bad' | undefined]

function leaderFact({ members, isStale }: ClusterProps): Fact {
  if (isStale) return ['Leader', 'unknown']
  const leader = leaderOf(members)
  return leader === undefined ? ['Leader', 'none', 'bad'] : ['Leader', leader.name]
}

function toleranceFacts({ members, isStale }: ClusterProps): Fact[] {
  const { voters, spare } = quorumOf(members)
  if (voters < 2) return []
  if (isStale) return [['Tolerates', 'unknown']]
  if (spare < 0) return [['Quorum', 'lost', 'bad']]
  if (spare === 0) return [['Tolerates', 'no failure', 'warn']]
  return [['Tolerates', spare === 1 ? '1 failure' : `${spare} failures`]]
}

function Cluster(props: ClusterProps & { readonly reports: ReadonlyMap<string, ConsoleReport> }): VNode {
  const { status, members, isStale, reports } = props
  const responding = members.filter(({ state }) => state !== null).length
  const facts: Fact[] = [
    status.storage.kind === 'postgres'
      ? ['Storage', 'PostgreSQL', status.cluster.leader === null ? 'bad' : undefined]
      : leaderFact(props),
    isStale
      ? ['Responding', 'unknown']
      : [
          'Responding',
          `${responding} of ${members.length}`,
          responding < members.length ? 'warn' : undefined,
        ],
    ...toleranceFacts(props),
    ['Keys', count(status.storage.size)],
    ['Revision', count(status.revision)],
  ]
  return (
    <>
      <dl class="facts">
        {facts.map(([name, value, tone]) => (
          <div class="panel">
            <dt>{name}</dt>
            <dd class={tone}>{value}</dd>
          </div>
        ))}
      </dl>
      <Panel title="Members">
        <Table label="Members" columns={columnsOf(props)} rows={members} rowKey={({ id }) => id} />
        {status.unsafe.map((text) => (
          <p class="notice warn">{text}</p>
        ))}
      </Panel>
      <AutopilotSteps members={members} />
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

function columnsOf({ status, members, isStale, isDisconnected }: ClusterProps): Column<Member>[] {
  const leader = leaderOf(members)
  const autopilotMembers = new Map(
    leader?.state?.reports?.autopilot?.members.map((member) => [member.id, member]),
  )
  const stateCell = (member: Member): VNode => {
    const { id, role, state } = member
    if (isStale ? isDisconnected && id === status.id : state === null)
      return <Badge tone="bad">unreachable</Badge>
    if (isStale || state === null) return <Badge>unknown</Badge>
    if (autopilotMembers.get(id)?.isLeaving === true) return <Badge tone="warn">leaving</Badge>
    if (role !== 'process' && member === leader) return <Badge tone="good">leader</Badge>
    if (/candidate/i.test(state.role)) return <Badge tone="warn">seeks a leader</Badge>
    if (!state.ready) return <Badge tone="warn">not ready</Badge>
    return <Badge>{role === 'voter' ? 'follower' : role}</Badge>
  }
  const nameCell = (member: Member): VNode => {
    const url = member.id === status.id ? undefined : consoleUrlOf(member, members, location.href)
    const zone = autopilotMembers.get(member.id)?.zone
    return (
      <>
        <strong>{url === undefined ? member.name : <a href={url}>{member.name}</a>}</strong>
        <div class="muted">{zone == null ? member.address : `${member.address} in ${zone}`}</div>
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
    { title: 'Plugins', kind: 'wide', cell: ({ state }) => pluginsCell(state) },
  ]
}

function pluginsCell(state: MemberState | null): string {
  if (state === null) return '–'
  return state.plugins.toSorted().join(', ') || 'none'
}

/** Shows the quota that is nearer: that of all data, or that of the part on V8's heap. */
function memoryCell(use: NodeStatus['memory'], quota: MemberState['memory']): VNode | string {
  if (quota === undefined) return '–'
  const quotaBytes = Math.min(quota.quotaBytes, quota.volumeQuotaBytes ?? Infinity)
  const isHeap = use.heapUsedBytes / quota.heapQuotaBytes > use.usedBytes / quotaBytes
  const [used, limit] = isHeap ? [use.heapUsedBytes, quota.heapQuotaBytes] : [use.usedBytes, quotaBytes]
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
  const zone = `times in ${zoneAt(Date.now())}`
  return (
    <>
      <div class="columns">
        <Panel title="Calls per second" actions={<span class="muted">all members, {zone}</span>}>
          <Chart
            label="Calls per second"
            times={times}
            format={(rate) => count(rate < 10 ? Math.round(rate * 100) / 100 : Math.round(rate))}
            lines={[
              { label: 'Reads', tone: 'accent', values: reads },
              { label: 'Writes', tone: 'good', values: writes },
              { label: 'Failed', tone: 'bad', values: failed },
            ]}
          />
        </Panel>
        <Panel title="Latency" actions={<span class="muted">slowest member, {zone}</span>}>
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
