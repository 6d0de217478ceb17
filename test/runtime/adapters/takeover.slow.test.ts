/** A session store on `shared`, whose owner is killed while a save is in flight. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { promisify } from 'node:util'
import { sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { open } from '../../../runtime/index.ts'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'

test('a save that the killed owner never answered is repeated at its successor', async (t) => {
  const config = { storage: { dir: await temporary(t) }, shared: true, log: { level: 'silent' } } as const
  // Without its event loop, the owner leaves the save unanswered.
  const program = `
    require('concord-kv').open(${JSON.stringify(config)}).then(() => process.send('open'))
    process.on('message', () => process.send('blocked', () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)))`
  const owner = spawn(process.execPath, ['--input-type=commonjs', '-e', program], {
    cwd: new URL('../../..', import.meta.url),
    env: cleanEnvironment(),
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  })
  const exited = once(owner, 'exit')
  atEnd(t, () => (owner.kill('SIGKILL'), exited))
  await once(owner, 'message')
  const db = await open(config)
  atEnd(t, () => db.close())
  const store = sessionStore(db.with({ timeoutMs: 60_000 }))

  owner.send('block')
  await once(owner, 'message')
  const saved = promisify(store.set.bind(store))('a', { user: 'ann' })
  await setImmediate()
  await setImmediate()
  owner.kill('SIGKILL')
  await saved
  assert.deepEqual(await db.get('sessions/a'), { user: 'ann' })
})
