// The contract of the store on the surfaces where a call waits longest before it is encoded.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, type Store, open } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { until } from '../../support/until.ts'
import { SECRET, addresses } from '../../support/local-cluster.ts'
import { argumentTests } from './arguments.ts'
import { errorTests } from './errors.ts'
import { guardTests } from './guards.ts'
import { historyTests } from './history.ts'
import { lockTests } from './locks.ts'
import { methodTests } from './methods.ts'
import { mirrorTests } from './mirrors.ts'
import { optionTests } from './options.ts'
import { selectionTests } from './selections.ts'
import { ON_THREAD, type Surface, onEverySurface } from './surfaces.ts'
import { valueTests } from './values.ts'

const token = `sk_concord_${'w'.repeat(32)}`
const auth = { bootstrapToken: token }

async function withToken(store: Store): Promise<Store> {
  const db = store.with({ token })
  await until('the token exists', () => db.status().catch(() => undefined))
  return db
}

const asyncHook = definePlugin({
  name: 'async-hook',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ hooks }) => hooks.write.tap(() => setImmediate(undefined)),
})

const FOLLOWER: Surface = {
  name: 'a follower with an async write hook',
  api: 'full',
  async start(config, dir, end) {
    const members = await addresses(['n1', 'n2', 'n3'])
    const start = async (id: string): Promise<Store> => {
      const node = await open({
        ...config,
        node: { id },
        storage: { dir: join(dir, id), fsync: 'never' },
        cluster: { name: 'test', members, secret: SECRET, listen: members[id] },
        shutdownMs: 600,
        use: [...config.use!, asyncHook],
        plugins: { ...config.plugins, auth, http: false, 'async-hook': true },
      } as Config)
      end(() => node.close())
      await node.ready()
      return node
    }
    const nodes = await Promise.all(Object.keys(members).map(start))
    for (const db of await Promise.all(nodes.map(withToken))) {
      if ((await db.status({ consistency: 'strong' })).role === 'follower') return { db, direct: db }
    }
    return assert.fail('no node is a follower')
  },
}

const NOT_OWNER: Surface = {
  name: 'open() with shared, in a process that is not the owner',
  api: 'full',
  async start(config, dir, end) {
    const plugins = { ...config.plugins, auth, http: false }
    const shared: Config = { ...config, storage: { dir, fsync: 'never' }, plugins }
    const node = await open(shared)
    end(() => node.close())
    const handle = await openParty(shared)
    end(() => handle.close())
    return { db: await withToken(handle), direct: await withToken(node) }
  },
}

onEverySurface(
  {},
  (subject, surface) => {
    // contract.slow.test.ts has these for a thread.
    if (surface !== ON_THREAD) {
      methodTests(subject, surface === FOLLOWER ? { role: 'follower', members: 3 } : undefined)
      mirrorTests(subject)
      lockTests(subject)
      argumentTests(subject)
      historyTests(subject)
      optionTests(subject, surface)
    }
    valueTests(subject, surface)
    guardTests(subject, surface)
    selectionTests(subject)
    // A hook may shrink a value, so some errors have other details there.
    if (surface !== FOLLOWER) errorTests(subject, surface)
  },
  [FOLLOWER, NOT_OWNER, ON_THREAD],
)
