/** A message of the application waits for earlier operations and hooks. Their own messages must not queue behind it. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Context, type OperationCall, sleep } from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'

async function publishLater({ clock }: Context, store: Store): Promise<undefined> {
  await sleep(clock, 50)
  await store.publish('c', 'of the plugin')
  return undefined
}

const announce = declared({
  effect: 'write',
  access: 'store',
  touches: () => [],
  run: ({ service, store }: OperationCall<Context>) => publishLater(service, store),
})

function setup(ctx: Context): Context {
  ctx.hooks.write.tap(({ writes: [write] }) =>
    write?.key === 'announced' ? publishLater(ctx, ctx.store) : undefined,
  )
  return ctx
}

async function start(t: TestContext) {
  const config = {
    use: [pluginOf({ announce }, 'sample', { setup })],
    plugins: { sample: true, 'event-stream': true },
  }
  const cluster = await testCluster({ nodes: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await db.publish('c', 'first')
  return { cluster, db }
}

const EARLIER: Record<string, (db: Store) => Promise<unknown>> = {
  'an operation': (db) => call(db, 'announce'),
  'a hook': (db) => db.put('announced', 1),
  'a hook and an operation': (db) => Promise.all([db.put('announced', 1), call(db, 'announce')]),
}

for (const [name, begin] of Object.entries(EARLIER)) {
  test(`${name} may publish while a later message of the application waits`, async (t) => {
    const { cluster, db } = await start(t)
    const beganMs = cluster.now
    await Promise.all([begin(db), db.publish('c', 'of the application')])
    assert.ok(cluster.now - beganMs < 200)
  })
}
