// The Deployment and the Compose file of docs/examples/autopilot fit its config and its image.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { builtins } from '../../../plugins/index.ts'
import { loadConfig } from '../../../runtime/config/index.ts'
import { specifiersOf, unmetPackages } from '../../../runtime/config/packages/unmet.ts'
import { temporary } from '../../support/node.ts'
import { EXAMPLE, composeApp, composeEnvironment, deployment, podEnvironment } from './autopilot-example.ts'
import { read } from './files.ts'

const configWith = (env: Readonly<Record<string, string>>) =>
  loadConfig({ cwd: EXAMPLE, mode: 'production', env, builtins })

/** The longest `close()`: jobs and calls, the handover, and the last backup. */
const closeSeconds = ({ shutdownMs, pluginTimeoutMs, plugins }: Awaited<ReturnType<typeof configWith>>) =>
  (shutdownMs + (plugins['autopilot'] as { leaveMs: number }).leaveMs + pluginTimeoutMs) / 1000

/** How long the application waits for its requests and its job before `close()`. */
const JOB_SECONDS =
  Number(
    /interrupt: false, timeoutMs: (\w+)/.exec(read('../examples/autopilot/app.ts'))![1]!.replaceAll('_', ''),
  ) / 1000

test('the image has drain.ts, which is the same in all examples', () => {
  assert.match(read('../examples/autopilot/Dockerfile'), /^COPY app.ts drain.ts /m)
  for (const other of ['pm2', 'nestjs/src'])
    assert.equal(read(`../examples/${other}/drain.ts`), read('../examples/autopilot/drain.ts'), other)
})

test('the pods of the Deployment find each other, have time to close, and have their packages', async (t) => {
  const config = await configWith(podEnvironment())
  const [{ spec }, peers] = deployment()
  assert.deepEqual(config.cluster!.discovery.dns, [
    `${peers.metadata.name}.shop.svc.cluster.local:${peers.spec.ports[0].port}`,
  ])
  assert.equal(peers.spec.publishNotReadyAddresses, true)
  assert.deepEqual(peers.spec.selector, spec.selector.matchLabels)
  assert.equal(spec.strategy.rollingUpdate.maxUnavailable, 0)
  const { containers, terminationGracePeriodSeconds } = spec.template.spec
  const preStopSeconds = Number(containers[0].lifecycle.preStop.exec.command[1])
  assert.ok(terminationGracePeriodSeconds > preStopSeconds + JOB_SECONDS + closeSeconds(config))
  const needed = specifiersOf(unmetPackages(config, join(await temporary(t), 'package.json')))
  assert.notDeepEqual(needed, [])
  for (const name of needed) assert.ok(read('../examples/autopilot/Dockerfile').includes(` ${name}`), name)
})

test('the containers of the Compose file have time to close, and share the place of their backups', async () => {
  const config = await configWith(composeEnvironment())
  assert.ok(Number.parseInt(composeApp().stop_grace_period, 10) > JOB_SECONDS + closeSeconds(config))
  assert.deepEqual(composeApp().volumes, [`backups:${(config.plugins['backup'] as { dir: string }).dir}`])
})

test('each variable of the manifests takes effect, and hourly backups are kept for two weeks', async () => {
  for (const env of [podEnvironment(), composeEnvironment()]) {
    const { warnings, plugins } = await configWith(env)
    assert.deepEqual(warnings, [])
    assert.partialDeepStrictEqual(plugins['backup'], {
      afterChangeMs: 5000,
      schedule: '0 * * * *',
      keepDays: 14,
    })
  }
})

test('the example has a quota within its container, and metrics that Prometheus may reach', async () => {
  const { limits, plugins } = await configWith(podEnvironment())
  const manifest = read('../examples/autopilot/kubernetes.yaml')
  assert.ok(limits.memoryBytes! < Number(/limits: { memory: (\d+)Gi }/.exec(manifest)![1]) * 2 ** 29)
  const { host, port } = plugins['prometheus'] as { host: string; port: number }
  assert.equal(host, '::')
  assert.ok(manifest.includes(`{ name: metrics, containerPort: ${port} }`))
  assert.ok(manifest.includes('ports: [{ port: metrics }]'))
})
