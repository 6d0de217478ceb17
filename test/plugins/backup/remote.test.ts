// Backups through a client, on the node of another process.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'

import { connect, open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryPlace } from './memory-place.ts'

test('a backup may take longer than the default timeout, unless the call sets one', async (t) => {
  const clock = stopSystemClock(t)
  const dir = join(await temporary(t), 'data')
  const place = memoryPlace()
  const timeoutMs = 400
  const plugins = { backup: { place: () => place } }
  const db = await open({ storage: { dir, fsync: 'never' }, log: { level: 'silent' }, timeoutMs, plugins })
  atEnd(t, () => db.close())
  const client = await connect(dir)
  atEnd(t, () => client.close())
  await client.put('a', 1)
  place.before = () => clock.advance(2 * timeoutMs)
  const { name } = await client.backup.create()
  assert.equal((await db.backup.list())[0]!.name, name)
  await assert.rejects(client.backup.create({ timeoutMs }), { code: 'TIMEOUT' })
  await assert.rejects(client.with({ timeoutMs }).backup.create(), { code: /TIMEOUT|CONFLICT/ })
})
