// The first command of a slice's new version needs the confirmation of every member, and under the autopilot one may just be joining.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../../engine/plugin.ts'
import type { Config } from '../../../../runtime/index.ts'
import { testCluster } from '../../../../runtime/testing/index.ts'

const hall = definePlugin({
  name: 'hall',
  version: '1.0.0',
  apiVersion: 1,
  slice: { version: 2, baseVersion: 1, apply: (_, seat: number) => seat },
  setup: (ctx) => ({ sell: (version: number) => ctx.slice.propose(7, { version }) }),
})

/** `n4` is a member, and has not answered any question yet. */
async function withSilentJoiner(t: TestContext) {
  const cluster = await testCluster({
    nodes: 3,
    discovery: true,
    config: { use: [hall], plugins: { autopilot: { ephemeral: true }, hall: true } } as Config,
  })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await cluster.settle(db.plugin(hall).sell(1))
  await cluster.start('n4')
  await cluster.until(async () => (await db.status()).members.length === 4)
  cluster.pause('n4')
  return { cluster, write: () => cluster.settle(db.plugin(hall).sell(2)) }
}

test('the first use of a version waits for a member that is joining', async (t) => {
  const { cluster, write } = await withSilentJoiner(t)
  const [written] = await Promise.all([write(), cluster.advance(2000).then(() => cluster.resume('n4'))])
  assert.equal(written, 7)
})

test('the first use of a version names a member that stays silent', async (t) => {
  const { write } = await withSilentJoiner(t)
  await assert.rejects(write(), { code: 'NOT_READY', outcome: 'not-applied', message: /n4: / })
})
