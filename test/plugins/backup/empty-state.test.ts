// A stream without bytes is no saved state, whereas the state of an empty store is one.
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'

import { definePlugin } from '../../../engine/plugin.ts'
import { open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'

const probe = definePlugin({
  name: 'probe',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ state }) => ({ state }),
})

test('a restore from a stream without bytes is refused, unless it replaces no keys', async (t) => {
  const config = { use: [probe], plugins: { probe: true } as object }
  const db = await open({ storage: 'memory', ...config })
  atEnd(t, () => db.close())
  await db.put('users/ada', 1)
  const { state } = db.plugin(probe)
  const times = { clusterTime: 0, elapsedMs: 0 }
  const refusal = { code: 'CORRUPTED', message: /found 0 bytes/ }
  for (const scope of [{ prefix: '' }, { prefix: 'users/' }, { prefix: undefined, spaces: { other: 9 } }])
    for (const chunks of [[], [Buffer.alloc(0)]]) {
      await assert.rejects(state.check(Readable.from(chunks), scope), refusal)
      for (const isDryRun of [true, false])
        await assert.rejects(state.restore(Readable.from(chunks), { ...scope, ...times, isDryRun }), refusal)
    }
  const skip = { prefix: undefined, ...times, cluster: 'other', revision: 5000 }
  assert.ok((await state.restore(Readable.from([]), skip)).revision > 5000)
  assert.equal(await db.get('users/ada'), 1)
})

test('the backup of an empty store is restored', async (t) => {
  const plugins = { backup: { dir: await temporary(t) } }
  const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins })
  atEnd(t, () => db.close())
  const { name } = await db.backup.create()
  await db.put('later', 1)
  assert.equal((await db.backup.restore({ name })).removed, 1)
})
