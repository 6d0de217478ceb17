// A new instance receives a long log faster than it applies it.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../../engine/plugin.ts'
import { addresses, localCluster } from '../../../support/local-cluster.ts'
import { until } from '../../../support/until.ts'

const slow = definePlugin({
  name: 'slow',
  version: '1.0.0',
  apiVersion: 1,
  setup: (ctx) =>
    ctx.hooks.applied.tap(() => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5)),
})

test('a node that joins under the autopilot is ready only once it has applied the log', async (t) => {
  const cluster = await localCluster(t, ['a'], { plugins: { autopilot: { ephemeral: true } } })
  const a = await cluster.start('a')
  await a.ready()
  const value = 'x'.repeat(32 * 1024)
  for (let n = 0; n < 200; n++) await a.put('key', value)
  const { revision } = await a.status()
  const { b: address } = await addresses(['b'])
  const plugins = { autopilot: { ephemeral: true }, slow: true }
  const b = await cluster.start('b', {
    cluster: { listen: address, advertise: address },
    use: [slow],
    plugins,
  })
  const { revision: found } = await until('b is ready', async () => {
    const status = await b.status()
    return status.ready && status
  })
  assert.ok(found >= revision, `ready at revision ${found} of ${revision}`)
})
