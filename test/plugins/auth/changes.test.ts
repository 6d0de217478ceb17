// The epoch identifies calls that were authorized with earlier permissions. Every cluster with tokens has
// one, so that a restore also changes it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { Changes } from '../../../plugins/auth/changes.ts'
import { type Decided, put, remove } from '../../../plugins/auth/draft.ts'
import { EPOCH, TOKENS } from '../../../plugins/auth/records.ts'
import { memoryNode } from '../../support/node.ts'

const spaceOwner = definePlugin({
  name: 'space-owner',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ space, clock }): Pick<Context, 'space' | 'clock'> => ({ space, clock }),
})

test('the epoch changes with the first token and with lost permissions', async (t) => {
  const db = await memoryNode(t, { use: [spaceOwner], plugins: { 'space-owner': true } } as never)
  const { space } = db.plugin(spaceOwner)
  const changes = new Changes(db.plugin(spaceOwner))
  const change = (decided: Decided) =>
    changes.make({ space, key: '', sources: [] }, EPOCH, async () => ({ ...decided, result: undefined }))
  const epoch = () => space.getEntry(EPOCH)
  const add = (id: string) => change({ writes: [put(TOKENS + id, id)], removesPermissions: false })
  assert.equal(await epoch(), undefined)
  await change({ writes: [], removesPermissions: false })
  assert.equal(await epoch(), undefined, 'nothing was changed')
  await add('a')
  const first = await epoch()
  assert.ok(first !== undefined, 'a call that the first token permits has an epoch to be compared with')
  await add('b')
  assert.deepEqual(await epoch(), first)
  await change({ writes: [remove(`${TOKENS}a`)], removesPermissions: true })
  const second = await epoch()
  assert.ok(second!.revision > first.revision)
  assert.notDeepEqual(second!.value, first.value)
})
