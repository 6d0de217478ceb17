// Backups that the node makes by itself need a destination that the config names.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { open } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'

for (const [option, backup] of [
  ['schedule', { schedule: '0 3 * * *' }],
  ['afterChangeMs', { afterChangeMs: 5000 }],
] as const)
  test(`a node with ${option} starts only with a destination`, async (t) => {
    const storage = { dir: await temporary(t) }
    await assert.rejects(open({ storage, plugins: { backup } }), {
      code: 'CONFIG_INVALID',
      message: new RegExp(`plugins.backup.${option}: found no destination.*Set plugins.backup.dir`),
    })
    const db = await open({ storage, plugins: { backup: { ...backup, dir: await temporary(t) } } })
    await db.close()
  })
