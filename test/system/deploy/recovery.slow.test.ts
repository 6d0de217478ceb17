// Follows "In Kubernetes" of docs/recovery.md, with local processes for the pods of kubernetes.yaml.

import assert from 'node:assert/strict'
import { existsSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { kubernetesNodes, SECRETS } from './described.ts'
import { machines, type Started } from './started.ts'

test('a pod that joined later is recovered once it is listed, and the empty founders wait for it', async (t) => {
  const dir = await temporary(t)
  const described = kubernetesNodes(4)
  const start = await machines(t, dir, described)
  const run = commands(t, dir)
  const CONCORD_TOKEN = SECRETS['CONCORD_BOOTSTRAP_TOKEN']!
  const exec = ({ env }: Started, args: string[], more = {}) =>
    run(args, { env: { ...env, CONCORD_TOKEN, ...more } })
  const succeeds = (pod: Started, ...args: string[]) =>
    until(`${args.join(' ')} succeeds on ${pod.name}`, async () => (await exec(pod, args)).code === 0)

  const pods = await Promise.all(described.map(({ name }) => start(name)))
  await Promise.all(pods.map(({ running }) => running.ready))
  const founders = pods.slice(0, 3)
  const survivor = pods[3]!
  await succeeds(survivor, 'put', 'order', 'paid')
  await succeeds(survivor, 'get', 'order')
  await succeeds(survivor, 'backup', 'create')
  for (const { running } of pods) running.child.kill('SIGKILL')
  await Promise.all(pods.map(({ running }) => running.ended))

  const entry = `${survivor.name}=${survivor.at(4100)}`
  for (const flags of [[], ['--unasked']]) {
    const { code, stderr } = await exec(survivor, ['recover', '--yes', ...flags])
    assert.equal(code, 2, stderr)
    assert.match(stderr, /cluster\.members: found concord-0, concord-1, concord-2, expected concord-3/)
    assert.ok(stderr.includes(survivor.at(4100)), stderr)
  }
  const listed = {
    CONCORD_CLUSTER_MEMBERS: `${survivor.env['CONCORD_CLUSTER_MEMBERS']},${entry}`,
    CONCORD_CLUSTER_VOTERS: '3',
  }
  const recovered = await exec(survivor, ['recover', '--yes'], listed)
  assert.equal(recovered.code, 0, recovered.stderr)
  assert.ok(existsSync(join(survivor.cwd, 'lib/data/backups')))
  for (const { cwd } of founders) renameSync(join(cwd, 'lib/data'), join(cwd, 'lib/data.old'))

  // Pods start in any order. In the worst one, the survivor is last.
  const empty = await Promise.all(founders.map(({ name }) => start(name, listed)))
  await until('the founders wait', () => empty[0]!.running.stderr().includes('waits for concord-3 to answer'))
  await start(survivor.name, listed)
  await Promise.all(empty.map(({ running }) => running.ready))
  for (const pod of empty) await succeeds(pod, 'get', 'order')
  await until('there are three voters', async () => {
    const { stdout } = await exec(survivor, ['members'])
    return stdout.match(/"voter"/g)?.length === 3
  })
})
