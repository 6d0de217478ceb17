// docs/examples/concord-plugin-webhooks on PostgreSQL, where no process is the leader of the store.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { type Config, open } from '../../../../runtime/index.ts'
import { exampleNamed } from '../../../support/examples.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { accept, startReceiver } from '../../../support/webhooks.ts'

const server = await startPostgres()
after(() => server.close())

test('one process sends the changes of all, and another takes over when it is killed', async (t) => {
  const receiver = await startReceiver(t)
  const arrival = (key: string): Promise<unknown> =>
    until(`${key} has arrived`, () => receiver.keys().includes(key))
  const config = {
    storage: { postgres: { url: server.url, name: 'webhooks' } },
    log: { level: 'silent' },
    timeoutMs: 60_000,
    pluginTimeoutMs: 60_000,
    plugins: { webhooks: { ...receiver.options, timeoutMs: 600_000 } },
  }
  const script = join(import.meta.dirname, 'webhooks-process.ts')
  const sender = spawn(process.execPath, [script, JSON.stringify(config)], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    // A killed node cannot remove the directory of its socket, so put it where the test cleans up.
    env: { ...process.env, TMPDIR: await temporary(t) },
  })
  const exited = once(sender, 'exit')
  const kill = (): Promise<unknown> => (sender.kill('SIGKILL'), exited)
  atEnd(t, kill)
  // The child writes this key. It is the only process so far, so it is the sender.
  await arrival('orders/1')

  const db = await open({ ...config, use: [await exampleNamed('webhooks')] } as Config)
  atEnd(t, () => db.close())
  receiver.answer = () => undefined
  for (const key of ['orders/2', 'orders/3']) await db.put(key, 1)
  await arrival('orders/2')

  await kill()
  receiver.answer = accept
  await arrival('orders/3')
  assert.deepEqual(receiver.keys(), ['orders/1', 'orders/2', 'orders/2', 'orders/3'])
})
