// With NODE_TLS_REJECT_UNAUTHORIZED=0, Concord still sends nothing to a server that it cannot trust.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo, Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { createServer } from 'node:tls'
import { connect } from '../../../runtime/index.ts'
import { KEYS, withAws } from '../../plugins/backup/bucket-tests.ts'
import { createAuthority } from '../../support/certificates.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

const authority = createAuthority('unknown')

/** Sets the variable, and lets `dial` connect to a server of an unknown authority. Returns whether that server got data. */
async function sendsData(t: TestContext, dial: (address: string) => Promise<unknown>): Promise<boolean> {
  const before = process.env['NODE_TLS_REJECT_UNAUTHORIZED']
  process.env['NODE_TLS_REJECT_UNAUTHORIZED'] = '0'
  t.mock.method(process, 'emitWarning', () => undefined)
  let [hasData, hasClosed] = [false, false]
  const options = { ...authority.issue('server', ['server'], '127.0.0.1'), ALPNProtocols: ['h2', 'http/1.1'] }
  const server = createServer(options, (socket) => {
    socket.on('error', () => undefined)
    socket.once('data', () => {
      hasData = true
      socket.destroy()
    })
  })
  server.on('connection', (socket: Socket) => socket.on('close', () => (hasClosed = true)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => {
    server.close()
    if (before === undefined) delete process.env['NODE_TLS_REJECT_UNAUTHORIZED']
    else process.env['NODE_TLS_REJECT_UNAUTHORIZED'] = before
  })
  await dial(`127.0.0.1:${(server.address() as AddressInfo).port}`)
  await until('a connection has ended', () => hasClosed || hasData)
  return hasData
}

test('a node refuses a peer that lacks the secret', async (t) => {
  const n1 = `127.0.0.1:${(await freePorts(1))[0]!}`
  const dial = async (n2: string): Promise<unknown> =>
    fileNode(t, await temporary(t), {
      node: { id: 'n1' },
      cluster: { name: 'shop', members: { n1, n2 }, secret: 'known only to the members' },
    })
  assert.equal(await sendsData(t, dial), false)
})

test('a client keeps its token', async (t) => {
  const dial = (address: string): Promise<void> =>
    assert.rejects(connect(`https://${address}`, { token: 'private', timeoutMs: 1000 }))
  assert.equal(await sendsData(t, dial), false)
})

for (const httpsAgent of [undefined, { ca: authority.cert }, { rejectUnauthorized: false }]) {
  const option = Object.keys(httpsAgent ?? {})[0]
  test(`S3 gets ${option ? `requests with the agent's option ${option}` : 'no request'}`, async (t) => {
    withAws(t, KEYS)
    const client = { maxAttempts: 1, ...(httpsAgent && { requestHandler: { httpsAgent } }) }
    const dial = async (endpoint: string): Promise<void> => {
      const db = await memoryNode(t, { plugins: { backup: { s3: { bucket: 'backups', endpoint, client } } } })
      await assert.rejects(db.backup.list(), { code: 'STORAGE_FAILED' })
    }
    assert.equal(await sendsData(t, dial), option !== undefined)
  })
}

for (const exporter of ['otlp', 'otlp-grpc', 'zipkin'] as const) {
  test(`the exporter ${exporter} keeps its headers and spans`, async (t) => {
    const dial = async (address: string): Promise<void> => {
      const db = await memoryNode(t, { plugins: { otel: { exporter, endpoint: `https://${address}` } } })
      await db.put('key', 1)
      await db.close()
    }
    assert.equal(await sendsData(t, dial), false)
  })
}
