/** The steps that the plugin `autopilot` has taken. */
import type { VNode } from 'preact'
import { Badge, type Column, Panel, Table, Time } from '../shared/components.tsx'
import { sentence } from '../shared/format.ts'
import type { AutopilotStep, Member } from '../shared/members.ts'

const MAX_STEPS = 20

interface Row extends AutopilotStep {
  /** The name of the member that took the step. */
  readonly leader: string
}

const COLUMNS: readonly Column<Row>[] = [
  { title: 'Time', cell: ({ at }) => <Time at={at} /> },
  { title: 'Step', cell: ({ kind, members }) => `${kind} ${members.join(', ')}` },
  { title: 'Reason', kind: 'wide', cell: ({ reason }) => sentence(reason) },
  { title: 'Leader', cell: ({ leader }) => leader },
  { title: 'Result', cell: ({ result }) => <Badge tone={result === 'ok' ? 'good' : 'warn'}>{result}</Badge> },
]

/** Each member reports the steps that it took while it led. Nothing is shown unless a member runs the plugin. */
export function AutopilotSteps({ members }: { readonly members: readonly Member[] }): VNode | null {
  if (members.every(({ state }) => state?.reports?.autopilot === undefined)) return null
  const rows = members
    .flatMap(({ name, state }) =>
      (state?.reports?.autopilot?.steps ?? []).map((step): Row => ({ leader: name, ...step })),
    )
    .sort((a, b) => b.at - a.at)
    .slice(0, MAX_STEPS)
  return (
    <Panel title="Autopilot" actions={<span class="muted">steps of the members that run</span>}>
      <Table label="Steps" columns={COLUMNS} rows={rows} rowKey={(_, at) => at} empty="No steps." />
    </Panel>
  )
}
