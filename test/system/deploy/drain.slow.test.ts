// The shutdown of docs/deploy.md, in a process that must end by itself although a WebSocket is open.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { test } from 'node:test'
import { io } from 'socket.io-client'
import { until } from '../../support/until.ts'

const application = (draining: string): string => `
  import { once } from 'node:events'
  import { createServer } from 'node:http'
  import { open } from 'concord-kv'
  import { createAdapter } from 'concord-kv/adapters/socket.io'
  import { Server } from 'socket.io'
  import { drain } from '../../../docs/examples/pm2/drain.ts'

  const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins: { 'event-stream': true } })
  const server = createServer()
  const io = new Server(server, { adapter: createAdapter(db) })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  console.log(server.address().port)
  await once(process.stdin.resume(), 'end')
  ${draining}
  await io.close()
  await db.close()
  console.log('closed')
`

for (const [title, draining] of [
  ['drain cuts a WebSocket after its timeout', 'await drain(server, 100)'],
  [
    'after io.engine.close(), drain does not wait for its timeout',
    'const drained = drain(server, 3_600_000); io.engine.close(); await drained',
  ],
] as const) {
  test(`${title}, and the process ends`, async (t) => {
    const child = spawn(process.execPath, ['--input-type=module', '-e', application(draining)], {
      cwd: import.meta.dirname,
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    t.after(() => child.kill('SIGKILL'))
    let output = ''
    child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()))
    await until('the application listens', () => output.includes('\n'))
    const client = io(`http://127.0.0.1:${Number(output)}`, { transports: ['websocket'], forceNew: true })
    t.after(() => client.close())
    await until('the client is connected', () => client.connected)

    child.stdin.end()
    await until('the store is closed', () => output.includes('closed'))
    await until('the process has ended', () => child.exitCode !== null && client.disconnected)
    assert.equal(child.exitCode, 0)
    assert.ok(client.active, 'the client tries to reconnect')
  })
}
