// What panels of the dashboard show in a failure, evaluated by promtool.

import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { temporary } from '../../support/node.ts'
import { promtool } from './prometheus.ts'

type Values = Readonly<Record<string, number>>

const { panels } = JSON.parse(
  readFileSync(new URL('../../../docs/deploy/grafana/dashboard.json', import.meta.url), 'utf8'),
) as { readonly panels: readonly { readonly title: string; readonly targets: readonly { expr: string }[] }[] }

const NOW = 30 * 3600

/** Rejects unless the panel shows these values, by labels, for series that have been constant for 30 hours. */
async function assertShown(t: TestContext, title: string, series: Values, shown: Values): Promise<void> {
  const { expr } = panels.find((panel) => panel.title === title)!.targets[0]!
  const unit = {
    interval: '1h',
    input_series: Object.entries(series).map(([name, value]) => ({ series: name, values: `${value}x30` })),
    promql_expr_test: [
      {
        expr: expr.replaceAll(/\$(?:cluster|namespace|job)/g, ''),
        eval_time: `${NOW}s`,
        exp_samples: Object.entries(shown).map(([labels, value]) => ({ labels, value })),
      },
    ],
  }
  const file = join(await temporary(t), 'test.json')
  await writeFile(file, JSON.stringify({ evaluation_interval: '1h', tests: [unit] }))
  await promtool(['test', 'rules', file])
}

const MEMBERS = ['a', 'b', 'c']

/** The series of a node that reaches these members, itself included. */
const node = (name: string, reached: string, isLeader = false): Values => ({
  [`concord_raft_is_leader{instance="${name}"}`]: Number(isLeader),
  [`concord_raft_failures_tolerated{instance="${name}"}`]: reached.length - 2,
  ...Object.fromEntries(
    MEMBERS.map((member) => [
      `concord_member_reachable{instance="${name}",member="${member}"}`,
      Number(reached.includes(member)),
    ]),
  ),
})

const REACHABLE: readonly [title: string, series: Values, reachable: string][] = [
  ['a member is cut off', { ...node('a', 'ab', true), ...node('b', 'ab'), ...node('c', 'c') }, 'ab'],
  [
    'only a follower reaches a member',
    { ...node('a', 'ab', true), ...node('b', 'abc'), ...node('c', 'bc') },
    'ab',
  ],
  ['the leader is not scraped', { ...node('b', 'ab'), ...node('c', 'c') }, 'ab'],
  ['all members are cut off', { ...node('a', 'a'), ...node('b', 'b'), ...node('c', 'c') }, ''],
]

for (const [title, series, reachable] of REACHABLE) {
  test(`reachable members: ${title}`, (t) => {
    const shown = MEMBERS.map(
      (member) => [`{member="${member}"}`, Number(reachable.includes(member))] as const,
    )
    return assertShown(t, 'Reachable members', series, Object.fromEntries(shown))
  })
}

test('an overdue backup that never succeeded is as old as can be, and one that is not due is absent', (t) =>
  assertShown(
    t,
    'Age of the last backup',
    {
      'concord_backup_last_success_timestamp_seconds{instance="a",target="good"}': NOW - 60,
      'concord_backup_first_due_timestamp_seconds{instance="b",target="good"}': 100,
      'concord_backup_first_due_timestamp_seconds{instance="a",target="failing"}': 100,
      'concord_backup_first_due_timestamp_seconds{instance="a",target="new"}': NOW + 60,
    },
    { '{target="good"}': 60, '{target="failing"}': NOW },
  ))
