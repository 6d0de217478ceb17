/** Runs the example in docs/internals/backup-format.md that keeps backups on an HTTP server. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { type Config, open } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'

const page = readFileSync(new URL('../../../docs/internals/backup-format.md', import.meta.url), 'utf8')
const example = /^```js own-place\.config\.js\n([^]*?)^```$/m.exec(page)![1]!

/** The server that the example expects. */
function fileServer(files: Map<string, Buffer>): Server {
  const time = new Date().toISOString()
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const path = request.url!.slice(1)
    if (request.method === 'PUT') {
      files.set(path, await buffer(request))
      response.end()
    } else if (request.method === 'DELETE') {
      files.delete(path)
      response.end()
    } else if (path === '') {
      response.end(JSON.stringify([...files].map(([name, bytes]) => ({ name, size: bytes.length, time }))))
    } else {
      const [, first = 0, last = Infinity] = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range ?? '') ?? []
      response.statusCode = files.has(path) ? 200 : 404
      response.end(files.get(path)?.subarray(Number(first), Number(last) + 1))
    }
  }
  return createServer((request, response) => void answer(request, response))
}

test('the example of a backup destination stores, restores and deletes backups', async (t) => {
  const files = new Map<string, Buffer>()
  const server = fileServer(files).listen(0, '127.0.0.1')
  await once(server, 'listening')
  atEnd(t, () => server[Symbol.asyncDispose]())
  process.env['BACKUP_STORE'] = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const { default: config } = (await import(`data:text/javascript,${encodeURIComponent(example)}`)) as {
    default: Pick<Config, 'plugins'>
  }
  const db = await open({ ...config, storage: 'memory' })
  atEnd(t, () => db.close())

  await db.put('greeting', 'hello')
  const first = await db.backup.create()
  await db.delete('greeting')
  await db.backup.restore({ name: first.name })
  assert.equal(await db.get('greeting'), 'hello')

  const second = await db.backup.create()
  await db.backup.cleanup({ keepCount: 1, keepDays: 0 })
  assert.deepEqual([...files.keys()], [second.name])
})
