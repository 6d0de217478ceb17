/** Adapters whose node is killed or restarted during a call. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { promisify } from 'node:util'
import { sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { keyv5Store } from '../../../runtime/adapters/keyv.ts'
import { connect, open } from '../../../runtime/index.ts'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { keysOf } from './support.ts'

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

test('an iterator and clear() continue through a restart, and end when their store is closed', async (t) => {
  const dir = await temporary(t)
  let node = await fileNode(t, dir)
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  async function restart(): Promise<void> {
    await node.close()
    node = await fileNode(t, dir)
  }
  const keyv = keyv5Store(client.with({ timeoutMs: 3_600_000 }))
  const names = Array.from({ length: 400 }, (_, at) => String(1000 + at))
  await Promise.all(names.map((name) => keyv.set(name, 'x'.repeat(8000))))
  const found: unknown[] = []
  for await (const [name] of keyv.iterator()) {
    found.push(name)
    if (found.length === 1) await restart()
  }
  assert.deepEqual(found, names)

  const cleared = keyv.clear()
  while (await client.get('keyv//1000'));
  await Promise.all([cleared, restart()])
  assert.deepEqual(await keysOf(node), [])
  await client.close()
  await assert.rejects(keyv.clear(), { code: 'STOPPED' })
})
