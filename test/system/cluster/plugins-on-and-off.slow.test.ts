// Each built-in plugin is used, retired, turned off member by member, and turned on again, on the simulated cluster.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'

import { builtins } from '../../../plugins/index.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'

holdTimeDuringRealWork()

const TOKEN = `sk_concord_${'t'.repeat(43)}`
const TEXT = 'text that compresses well '.repeat(200)

interface Usage {
  /** The options of the member with this directory. Default `true`. */
  readonly options?: (dir: string) => object
  /** The config of the plugins that it turns on. */
  readonly besides?: object
  /** Makes the plugin store what it stores, and checks that it works. `round` is 1, and 2 when it is on again. */
  readonly use: (db: Concord, round: number) => Promise<unknown>
}

const USAGES: Readonly<Record<string, Usage>> = {
  auth: {
    options: () => ({ bootstrapToken: TOKEN }),
    use: async (db, round) => {
      await db.with({ token: TOKEN }).tokens.create({ name: `round-${round}`, roles: ['viewer'] })
      assert.equal((await db.with({ token: TOKEN }).tokens.list()).length, 1 + round)
      await assert.rejects(db.get('key'), { code: 'UNAUTHORIZED' })
    },
  },
  'audit-log': {
    options: (dir) => ({ dir }),
    use: async (db) => {
      await db.put('audited', 1)
      assert.equal((await db.audit.verify()).result, 'intact')
    },
  },
  autopilot: {
    options: () => ({ ephemeral: true }),
    use: async (db) =>
      assert.ok((await db.cluster.members()).filter(({ role }) => role === 'voter').length >= 2),
  },
  backup: {
    options: (dir) => ({ dir }),
    use: async (db, round) => {
      await db.backup.restore({ name: (await db.backup.create()).name })
      assert.equal((await db.backup.list()).length, round)
    },
  },
  cache: {
    use: async (db, round) => {
      await db.cache('pages').set('a', round)
      assert.equal(await db.cache('pages').get('a'), round)
    },
  },
  compression: {
    use: async (db) => {
      await db.put('compressed', TEXT)
      assert.ok((await db.plugin('compression').stats(TEXT)).savingsBytes > 0)
    },
  },
  console: {
    besides: { http: { listen: false } },
    use: async (db) => {
      for (const { state } of await db.cluster.status()) assert.ok(state?.reports?.['console'])
    },
  },
  coordination: {
    use: async (db, round) => {
      await db.lock('job', ({ guard }) => db.put('locked', round, { guard }))
      assert.equal(await db.get('locked'), round)
    },
  },
  'event-stream': {
    use: async (db, round) => {
      const { revision } = await db.put('watched', round)
      for await (const { changes } of db.watch({ prefix: 'watched', after: revision - 1 }))
        if (changes.length > 0) return assert.equal(changes[0]!.value, round)
    },
  },
  http: {
    options: () => ({ listen: false }),
    use: async (db) => assert.equal(typeof db.plugin('http').handler, 'function'),
  },
  otel: {
    use: async (db) => assert.ok((await db.status()).plugins.includes('otel')),
  },
  prometheus: {
    options: () => ({ listen: false }),
    use: async (db) => assert.match(await db.plugin('prometheus').text(), /^concord_keys \d+/m),
  },
  query: {
    use: async (db, round) => {
      await db.indexes.create({ name: 'email', prefix: 'user/', path: 'email', unique: true })
      await db.put(`user/${round}`, { email: round })
      await assert.rejects(db.put('user/other', { email: 1 }), { code: 'NOT_UNIQUE' })
    },
  },
}

for (const plugin of Object.keys(builtins)) {
  test(`${plugin} is turned off and on again, member by member`, async (t) => {
    const { options = () => true, besides, use } = USAGES[plugin]!
    const dir = await temporary(t)
    const plugins: Record<string, unknown> = { ...besides, [plugin]: false }
    const cluster = await testCluster({ config: { plugins } })
    t.after(() => cluster.close())
    const isOn = new Set<string>()
    const storeOf = (name: string) => {
      const { db } = cluster.node(name)
      return plugin === 'auth' && isOn.has(name) ? db.with({ token: TOKEN }) : db
    }
    let writes = 0
    /** After each restart the members differ, and each of them writes and reads. */
    const turn = async (to: boolean): Promise<void> => {
      for (const { name } of cluster.nodes) {
        await cluster.stop(name)
        plugins[plugin] = to && options(join(dir, name))
        isOn[to ? 'add' : 'delete'](name)
        await (await cluster.start(name)).db.ready({ timeoutMs: 60_000 })
        await cluster.advance(1000)
        for (const writer of cluster.nodes) {
          await storeOf(writer.name).put('key', `${TEXT}${++writes}`)
          assert.equal(await storeOf(name).get('key'), `${TEXT}${writes}`)
        }
      }
      await cluster.advance(3000)
      const all = await Promise.all(cluster.nodes.map(({ name }) => storeOf(name).status()))
      assert.equal(new Set(all.map(({ stateHash }) => stateHash.hash)).size, 1)
      for (const status of all) assert.equal(status.plugins.includes(plugin), to)
    }
    await turn(true)
    await use(cluster.node('n1').db, 1)
    assert.equal((await storeOf('n2').cluster.retire(plugin)).pending, undefined)
    await turn(false)
    await turn(true)
    await use(cluster.node('n1').db, 2)
  })
}
