// The files for operators that use the plugin `prometheus`, with three nodes that a real Prometheus scrapes:
// every panel and every alert has data, and the panels match the status of the nodes.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { cp, readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { temporary } from '../../support/node.ts'
import { poll } from '../chaos/poll.ts'
import { type MonitoredNode, monitoredCluster } from './monitored-cluster.ts'
import { blocksOf, scrape } from './minute-blocks.ts'
import { type Prometheus, startPrometheus } from './prometheus.ts'
import { failedCommands } from './runbook-commands.ts'

const deploy = fileURLToPath(new URL('../../../docs/deploy', import.meta.url))

interface Query {
  readonly title: string
  readonly expr: string
}

/** As sent by Grafana from a dashboard for the job `concord`, with the shortest window. */
const panels: readonly Query[] = (
  JSON.parse(readFileSync(join(deploy, 'grafana/dashboard.json'), 'utf8')) as {
    readonly panels: readonly {
      readonly title: string
      readonly targets?: readonly { readonly expr: string }[]
    }[]
  }
).panels.flatMap(({ title, targets = [] }) =>
  targets.map(({ expr }) => ({
    title,
    expr: expr
      .replaceAll('$__rate_interval', '4m')
      .replaceAll('$job', 'concord')
      .replaceAll(/\$(?:cluster|namespace)/g, ''),
  })),
)

/** A copy of the config `name` with the nodes of the test, and its rules. */
async function configFor(t: TestContext, name: string, edit: (text: string) => string): Promise<string> {
  const dir = await temporary(t)
  await cp(join(deploy, 'prometheus'), dir, { recursive: true })
  const file = join(dir, name)
  // The interval is also the time limit of a scrape.
  const text = (await readFile(file, 'utf8')).replaceAll('15s', '2s')
  const changed = edit(text)
  assert.notEqual(changed, text)
  await writeFile(file, changed)
  return file
}

/** Causes a miss if the key is new, and then a hit. */
async function useCache(db: MonitoredNode['db'], key: string): Promise<void> {
  await db.cache('pages').getOrSet(key, () => 'page')
  await db.cache('pages').get(key)
}

/** Makes calls of every kind that a panel counts. */
async function use({ name, db }: MonitoredNode, round: number): Promise<void> {
  const key = `${name}/${round}`
  await db.put(key, round)
  for (const consistency of ['leader', 'strong', 'eventual'] as const) await db.get(key, { consistency })
  await db.delete(`${name}/${round - 1}`)
  await useCache(db, key)
  await assert.rejects(db.cluster.removeMember('nobody'))
}

/** The queries without any value; `at` in seconds since 1970, default now. */
async function withoutData(
  prometheus: Prometheus,
  queries: readonly Query[],
  at?: number,
): Promise<readonly Query[]> {
  const answers = await Promise.all(queries.map(({ expr }) => prometheus.query(expr, at)))
  return queries.filter((_, which) => !answers[which]!.some(({ value }) => Number.isFinite(value)))
}

const titlesOf = (queries: readonly Query[]): string[] => queries.map(({ title }) => title)

/** Returns 1 or 0 where the expression of an alert would return nothing. */
const asBooleans = (expression: string): string => expression.replaceAll(/ (==|<|>=?) (?=-?\d)/g, ' $1 bool ')

/** The alerts that Prometheus has recorded with one of these states since `sinceMs`, also for a single evaluation. */
async function alertsSince(prometheus: Prometheus, sinceMs: number, states: string): Promise<string[]> {
  const nowMs = Date.now()
  const recorded = `count_over_time(ALERTS{alertstate=~"${states}"}[${nowMs - sinceMs}ms])`
  const samples = await prometheus.query(`group by (alertname) (${recorded})`, nowMs / 1000)
  return samples.map(({ labels }) => labels['alertname']!).sort()
}

/** These rightly fire at a stall of the machine, or at the elections that it causes. */
const FIRED_BY_STALLS = ['ConcordCallsFailing', 'ConcordEventLoopBlocked', 'ConcordLeaderFlapping']
/** These are rightly pending during an election, or after a scrape that has timed out. They must not fire. */
const PENDING_IN_STALLS = [
  'ConcordDown',
  'ConcordInsufficientMembers',
  'ConcordNoLeader',
  'ConcordNodeCutOff',
]

// The time limit covers all subtests together, which take a minute of CPU time.
test('three nodes with Prometheus', { timeout: 600_000 }, async (t) => {
  const beganMs = Date.now()
  const nodes = await monitoredCluster(t)
  const targets = nodes.map(({ target }) => target)
  const config = await configFor(t, 'prometheus.yml', (text) =>
    text
      .replace(/targets: \[.*\]/, `targets: ${JSON.stringify(targets)}`)
      .replace('recording.yml]', 'recording.yml, original-names.yml]'),
  )
  // The nodes export the same names, so the recorded ones get others.
  const original = join(dirname(config), 'original-names.yml')
  await writeFile(
    original,
    (await readFile(original, 'utf8')).replaceAll('record: concord_', 'record: again_'),
  )
  const prometheus = await startPrometheus(t, config)
  await poll('all targets are up', async () => (await prometheus.query('sum(up)'))[0]?.value === 3)
  const { name: backup } = await nodes[0]!.db.backup.create()
  await nodes[0]!.db.backup.verify({ name: backup })
  const failing = await nodes[0]!.db.schedule('report', '* * * * * *', () => assert.fail('no paper'), {
    ttl: 600,
    onError: () => void failing.close(),
  })
  await poll('all nodes export the failed run', async () => {
    const failed = 'concord_coordination_schedule_last_run_timestamp_seconds{outcome="failed"}'
    return (await prometheus.query(failed)).length === 3
  })
  await failing.close()
  // A schedule of its own, because closing it may interrupt a run.
  const sweep = async (): Promise<void> =>
    (await nodes[0]!.db.schedule('sweep', '* * * * * *', () => {})).close()
  await sweep()
  await poll('a time has passed', async () => (await nodes[0]!.db.schedules.list())[1]!.nextMs! < Date.now())
  await sweep()
  await poll('all nodes export the missed time', async () => {
    const missed = 'concord_coordination_schedule_last_missed_timestamp_seconds'
    return (await prometheus.query(missed)).length === 3
  })
  // A cache's counters appear with its first hit and miss. They have a rate only if they rise after a scrape.
  await poll('Prometheus has scraped the counters of the cache', async () => {
    await Promise.all(nodes.map(({ name, db }) => useCache(db, name)))
    return (await prometheus.query('concord_cache_hits_total and concord_cache_misses_total')).length === 3
  })
  const scrapes = [await scrape(targets)]
  for (let round = 1; round <= 5; round++) {
    await Promise.all(nodes.map((node) => use(node, round)))
    if (round === 3) await Promise.all(nodes.map(({ db }) => db.cluster.snapshot()))
    scrapes.push(await scrape(targets))
  }
  const { groups } = await prometheus.ask<Rules>('rules')
  const rules = groups.flatMap((group) =>
    group.rules
      // Only a process on PostgreSQL has this alert's series, which postgres/restart.test.ts checks.
      .filter(({ name }) => name !== 'ConcordHistoryLost')
      .map(({ name, query }) => ({ title: name, expr: asBooleans(query) })),
  )

  await t.test('every panel, every recording rule and every alert has data', async () => {
    let missing: readonly Query[] = [...panels, ...rules]
    await poll('every query has data', async () => {
      missing = await withoutData(prometheus, missing)
      return missing.length === 0
    }).catch((error: Error) => assert.fail(`${error.message}; missing: ${titlesOf(missing).join(', ')}`))
    assert.deepEqual(titlesOf(missing), [])
  })

  await t.test('they also have data when Prometheus scrapes once a minute', async (inner) => {
    const end = Math.floor(Date.now() / 1000) - 60
    const stored = await startPrometheus(inner, config, await blocksOf(inner, 'concord', scrapes, end))
    // Recording rules only apply to new data.
    const queries = [...panels, ...rules.filter(({ expr }) => !/\bcluster\w*:|concord:/.test(expr))]
    assert.deepEqual(titlesOf(await withoutData(stored, queries, end)), [])
  })

  await t.test('panels about the cluster show the values of one node, not the sum of all three', async () => {
    const shown = async (title: string): Promise<number | undefined> => {
      const samples = await prometheus.query(panels.find((panel) => panel.title === title)!.expr)
      return samples.reduce((sum, { value }) => sum + value, 0)
    }
    await poll('the dashboard shows the status', async () => {
      const { keys, revision, members, commitIndex } = await nodes[0]!.db.status()
      return (
        (await shown('Total Keys')) === keys &&
        (await shown('Revision')) === revision &&
        (await shown('Cluster Members')) === members.length &&
        (await shown('Raft Commit Index')) === commitIndex
      )
    })
  })

  await t.test(
    'the original names are recorded with the same values that nodes export with both sets of names',
    async () => {
      const recorded = rules.flatMap(({ title }) => (title.startsWith('again_') ? [title] : []))
      assert.equal(recorded.length, 11)
      for (const name of recorded.filter((each) => !each.endsWith('_milliseconds'))) {
        const exported = `sum by (instance) (${name.replace('again_', 'concord_')})`
        await poll(
          'all nodes have the metric',
          async () => (await prometheus.query(`${name} == on (instance) ${exported}`)).length === 3,
        )
      }
    },
  )

  await t.test('the config for Kubernetes finds each pod once', async (inner) => {
    const pod = (name: string, address: string, app: string, phase: string) => ({
      targets: [address],
      labels: {
        __meta_kubernetes_pod_name: name,
        __meta_kubernetes_namespace: 'shop',
        __meta_kubernetes_pod_phase: phase,
        __meta_kubernetes_pod_label_app_kubernetes_io_name: app,
      },
    })
    const port = targets[0]!.split(':')[1]!
    const pods = [
      ...['127.0.0.1:4000', '127.0.0.1:4100', '127.0.0.1'].map((at) =>
        pod('concord-0', at, 'concord', 'Running'),
      ),
      pod('concord-1', '127.0.0.2:4000', 'concord', 'Running'),
      pod('concord-2', '127.0.0.3:4000', 'concord', 'Succeeded'),
      pod('web-0', '127.0.0.3:4000', 'web', 'Running'),
    ]
    const file = await configFor(inner, 'kubernetes.yml', (text) =>
      text
        .replace('kubernetes_sd_configs: [{ role: pod }]', `static_configs: ${JSON.stringify(pods)}`)
        .replace(':9568', `:${port}`),
    )
    const other = await startPrometheus(inner, file)
    await poll('all targets are up', async () => (await other.query('up == 1')).length === 2)
    // A later scrape that times out marks the series as stale.
    const found = await other.query('last_over_time(concord_build_info[1h])')
    assert.deepEqual(
      found.map(({ labels }) => `${labels['namespace']} ${labels['instance']} ${labels['node_id']}`).sort(),
      ['shop concord-0 n1', 'shop concord-1 n2'],
    )
  })

  await t.test('the commands of the runbook run unchanged', async (inner) => {
    assert.deepEqual(await failedCommands(inner, nodes[0]!, backup), [])
    // One of them has demoted a node.
    await nodes[0]!.db.cluster.promote('n3')
    await poll(
      'there are three voters',
      async () => (await prometheus.query('min(concord_raft_members{role="voter"})'))[0]?.value === 3,
    )
  })

  await t.test('the loss of a node raises its alerts and no others', async () => {
    // Alerts that a busy machine may raise, such as those for a slow disk, are ignored here.
    const { rules: ofAvailability } = groups.find(({ name }) => name === 'concord-availability')!
    const names = new Set(ofAvailability.map(({ name }) => name))
    names.delete('ConcordLeaderFlapping')
    const raised = async (): Promise<string[]> => {
      const { alerts } = await prometheus.ask<Alerts>('alerts')
      return [...new Set(alerts.map(({ labels }) => labels['alertname']!))]
        .filter((name) => names.has(name))
        .sort()
    }
    await poll('no alert is raised', async () => (await raised()).length === 0)
    const lostAtMs = Date.now()
    nodes[2]!.process.child.kill('SIGKILL')
    const expected = ['ConcordFaultToleranceLost', 'ConcordNodeDown']
    let found: string[] = []
    await poll(`only ${expected.join(' and ')} are raised`, async () => {
      found = await raised()
      return isDeepStrictEqual(found, expected)
    }).catch((error: Error) => assert.fail(`${error.message}; found: ${found.join(', ')}`))
    const recorded = await poll('Prometheus has recorded them', async () => {
      const all = await alertsSince(prometheus, lostAtMs, 'pending|firing')
      return expected.every((name) => all.includes(name)) && all
    })
    assert.deepEqual(
      recorded.filter((name) => names.has(name) && !PENDING_IN_STALLS.includes(name)),
      expected,
    )
  })

  await t.test(
    'no alert has ever fired, except those for the schedules that the test has disturbed',
    async () => {
      const fired = await alertsSince(prometheus, beganMs, 'firing')
      // The one for the missed time fires after a minute, which the test may or may not have lasted.
      const ignored = new Set([...FIRED_BY_STALLS, 'ConcordScheduleMissed'])
      assert.deepEqual(
        fired.filter((name) => !ignored.has(name)),
        ['ConcordScheduleFailed'],
      )
    },
  )
})

interface Rules {
  readonly groups: readonly {
    readonly name: string
    readonly rules: readonly { readonly name: string; readonly query: string }[]
  }[]
}
interface Alerts {
  readonly alerts: readonly { readonly labels: Readonly<Record<string, string>> }[]
}
