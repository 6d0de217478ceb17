// The state of a cluster as a backup reads it, and its restore by one entry of the log.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import { type RestoreOptions, type StateReading, type Store, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

interface Taken {
  readonly reading: StateReading
  readonly chunks: Buffer[]
}

interface Given extends Pick<Taken, 'reading'> {
  readonly chunks: Iterable<Buffer> | AsyncIterable<Buffer>
}

const keeper = definePlugin({
  name: 'keeper',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ state, space }) => ({
    space,
    state,
    async take(): Promise<Taken> {
      const reading = await state.read({ leaveOut: ['keeper'] })
      const chunks: Buffer[] = []
      for await (const chunk of reading) chunks.push(Buffer.from(chunk))
      return { reading, chunks }
    },
    restore({ reading, chunks }: Given, more: Partial<RestoreOptions> = {}) {
      const { spaces, clusterTime } = reading
      const given = (async function* () {
        yield* chunks
      })()
      return state.restore(given, { prefix: '', spaces, clusterTime, elapsedMs: 0, ...more })
    },
  }),
})

const config = { use: [keeper], plugins: { keeper: true, 'event-stream': true } }

async function whole(db: Store): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {}
  for await (const { key, value } of db.entries({ consistency: 'eventual' })) found[key] = value
  return found
}

suite('the state of a cluster', () => {
  test('H81: a restore reaches every node, also after a restart, and revisions go on', async (t) => {
    const cluster = await testCluster({ nodes: 3, seed: 5, config })
    t.after(() => cluster.close())
    const { db } = cluster.node('n1')
    const { db: other } = cluster.node('n2')
    for (let i = 0; i < 400; i++) await db.put(`k/${i}`, { i, text: 'x'.repeat(i) })
    const taken = await cluster.settle(other.plugin(keeper).take())
    const before = await whole(db)
    assert.equal(taken.reading.keys, 400)
    await db.put('later', 1)
    await db.delete('k/1')
    const { revision: last } = await db.put('k/2', 'changed')
    const done = await cluster.settle(other.plugin(keeper).restore(taken))
    assert.equal(done.restored, 400)
    assert.ok(done.revision > last)
    await db.put('after', 1)
    for (const { db: each } of cluster.nodes) {
      await each.get('after', { consistency: 'strong' })
      assert.deepEqual(await whole(each), { ...before, after: 1 })
      assert.equal((await each.getEntry('k/2'))!.revision, done.revision)
      assert.deepEqual([...each.plugin(keeper).space.local.scan()], [], 'the restore leaves no keys behind')
    }
    cluster.crash('n3')
    await cluster.start('n3')
    await cluster.node('n3').db.ready()
    assert.deepEqual(await whole(cluster.node('n3').db), { ...before, after: 1 })
  })

  /** A node whose state takes several chunks. */
  async function filled(t: TestContext) {
    const cluster = await testCluster({ nodes: 1, config })
    t.after(() => cluster.close())
    const { db } = cluster.node('n1')
    await Promise.all(Array.from({ length: 200 }, (_, i) => db.put(`k/${i}`, `${i}`.padEnd(1000, 'x'))))
    return { cluster, db, service: db.plugin(keeper) }
  }

  test('comes in chunks that the reader may keep', async (t) => {
    const { cluster, service } = await filled(t)
    const reading = await cluster.settle(service.state.read())
    const kept: Uint8Array[] = []
    const keep = async (): Promise<void> => {
      for await (const chunk of reading) kept.push(chunk)
    }
    await cluster.settle(keep())
    const { chunks } = await cluster.settle(service.take())
    assert.ok(kept.length > 1)
    assert.ok(Buffer.concat(kept).equals(Buffer.concat(chunks)))
  })

  test('cannot be read twice, which would restore an empty state', async (t) => {
    const { cluster, db, service } = await filled(t)
    const reading = await cluster.settle(service.state.read())
    await cluster.settle(service.state.check(reading, {}))
    const restored = service.state.restore(reading, { prefix: '', clusterTime: 0, elapsedMs: 0 })
    await assert.rejects(cluster.settle(restored), { code: 'PLUGIN_INVALID', message: /only once/ })
    assert.equal(Object.keys(await whole(db)).length, 200)
  })

  test('is not restored without its last chunk', async (t) => {
    const { cluster, db, service } = await filled(t)
    const { reading, chunks } = await cluster.settle(service.take())
    for (const isDryRun of [true, false]) {
      const restored = service.restore({ reading, chunks: chunks.slice(0, -1) }, { isDryRun })
      await assert.rejects(cluster.settle(restored), { code: 'CORRUPTED' })
    }
    assert.equal(Object.keys(await whole(db)).length, 200)
  })

  test('is restored without the keys of the plugin that restores it', async (t) => {
    const { cluster, db, service } = await filled(t)
    await cluster.settle(service.space.put('position', 1))
    const reading = await cluster.settle(service.state.read())
    await cluster.settle(service.space.put('position', 2))
    await db.delete('k/1')
    const { spaces, clusterTime } = reading
    const options = { prefix: '', spaces, clusterTime, elapsedMs: 0 }
    const { restored, leftOut } = await cluster.settle(service.state.restore(reading, options))
    assert.deepEqual([restored, leftOut.map(({ plugin }) => plugin)], [200, ['keeper']])
    assert.equal(service.space.local.get('position'), 2)
  })

  test('ends a watch with COMPACTED when it is restored', async (t) => {
    const cluster = await testCluster({ nodes: 1, config })
    t.after(() => cluster.close())
    const { db } = cluster.node('n1')
    await db.put('a', 1)
    const taken = await cluster.settle(db.plugin(keeper).take())
    const { revision } = await db.put('a', 2)
    const ended = assert.rejects(
      async () => {
        for await (const { changes } of db.watch({ after: revision })) assert.deepEqual(changes, [])
      },
      { code: 'COMPACTED' },
    )
    const done = await cluster.settle(db.plugin(keeper).restore(taken))
    await ended
    const again = db.watch({ after: revision, snapshot: true })[Symbol.asyncIterator]()
    let batch = (await again.next()).value!
    while (batch.snapshot !== 'end') batch = (await again.next()).value!
    assert.equal(batch.revision, done.revision)
    await again.return!()
  })

  test('is not restored when the token of the administrator is revoked in the meantime', async (t) => {
    const plugins = { keeper: true, auth: true } as const
    const cluster = await testCluster({ nodes: 3, config: { use: [keeper], plugins } })
    t.after(() => cluster.close())
    const { db: own } = cluster.node('n1')
    const auth = own.plugin('auth')
    const { token } = await cluster.settle(auth.bootstrap())
    const db = own.with({ token })
    await db.put('a', 1)
    const taken = await cluster.settle(own.plugin(keeper).take())
    await db.put('a', 2)
    const other = await cluster.settle(auth.createToken({ name: 'other', roles: ['admin'] }))
    const { restore, space } = own.plugin(keeper)
    async function* revoking(): AsyncGenerator<Buffer> {
      yield* taken.chunks
      await cluster.node('n2').db.plugin('auth').revokeToken(other.id)
    }
    const revoked = restore({ ...taken, chunks: revoking() }, { token: other.token })
    await assert.rejects(cluster.settle(revoked), { code: 'UNAUTHORIZED' })
    assert.equal(await db.get('a'), 2)
    assert.deepEqual([...space.local.scan()], [])
    await cluster.settle(restore(taken, { token }))
    assert.equal(await db.get('a'), 1)
  })

  test('is not changed by a restore of invalid data', async (t) => {
    const cluster = await testCluster({ nodes: 1, config })
    t.after(() => cluster.close())
    const { db } = cluster.node('n1')
    await db.put('a', 1)
    const { reading } = await cluster.settle(db.plugin(keeper).take())
    const { restore, space } = db.plugin(keeper)
    await assert.rejects(cluster.settle(restore({ reading, chunks: [Buffer.alloc(5000, 7)] })), {
      code: 'CORRUPTED',
    })
    assert.equal(await db.get('a'), 1)
    assert.deepEqual([...space.local.scan()], [])
  })
})
