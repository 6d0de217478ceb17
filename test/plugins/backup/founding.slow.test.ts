// The restore at founding on real nodes: directories, the log, clients and `concord doctor`.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'

import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { type ConcordError, connect } from '../../../runtime/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { commands } from '../../support/cli/command.ts'
import { SECRET, localCluster } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

test('a node that closes as the last voter and returns empty has its data and higher fencing tokens', async (t) => {
  const backup = { dir: await temporary(t) }
  const plugins = { autopilot: true, backup, coordination: true, 'event-stream': true }
  const cluster = await localCluster(t, ['a'], { plugins })
  const first = await cluster.start('a')
  await first.put('k', 1)
  assert.match(cluster.logOf('a'), /this new cluster starts empty: the backup destination has no backup/)
  const before = await first.lock('job', ({ token }) => token)
  await first.close()
  cluster.wipe('a')

  const second = await cluster.start('a')
  const client = await connect(join(cluster.dir, 'a'))
  atEnd(t, () => client.close())
  const [mirror, value, after] = await Promise.all([
    second.mirror({ prefix: 'k' }).then((opened) => opened.get('k')),
    client.get('k', { consistency: 'eventual' }),
    second.lock('job', ({ token }) => token),
  ])
  assert.deepEqual([mirror, value], [1, 1])
  assert.ok(after > before)
  assert.match(cluster.logOf('a'), /has restored a backup that is \d+ s old/)
})

test('backups in the data directory do not count, and doctor says what is at stake', async (t) => {
  const plugins = { autopilot: { ephemeral: true }, backup: true }
  const cluster = await localCluster(t, ['a', 'b'], { plugins })
  const [a, b] = (await cluster.startAll()) as OpenNode[]
  const config = {
    node: { id: 'a' },
    cluster: { name: 'test', secret: SECRET, members: cluster.members },
    plugins,
  }
  await writeFile(join(cluster.dir, 'concord.config.json'), JSON.stringify(config))
  const doctor = (output: string) =>
    commands(t, cluster.dir)(['--data', join(cluster.dir, 'a'), 'doctor', '-o', output])
  assert.match(
    (await doctor('table')).stdout.replace(/\n? +/g, ' '),
    /^warning safety .*a new cluster starts empty.*Give plugins\.backup/m,
  )

  await b![CONTROL].stop({ reason: 'failed', error: new Error('lost') })
  const remedy = /stop all instances.*concord-kv recover/
  // If `b` led, it has handed over, and `a` leads for a while.
  await until('a write is refused', () =>
    a!.put('k', 1, { timeoutMs: 50 }).then(
      () => assert.fail('it has no majority'),
      ({ code, message }: ConcordError) => code === 'NO_LEADER' && remedy.test(message),
    ),
  )
  assert.match((await doctor('json')).stdout, remedy)
  await a![CONTROL].stop({ reason: 'failed', error: new Error('lost') })
})
