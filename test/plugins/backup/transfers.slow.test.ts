// Transfers of backups: over HTTP, with a client, and on the command line.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { readFile, readdir, writeFile } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { type TestContext, suite, test } from 'node:test'

import { type Concord, open } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

interface Home {
  readonly db: Concord
  readonly dir: string
  readonly data: string
  readonly url: string
}

async function home(t: TestContext): Promise<Home> {
  const dir = await temporary(t)
  const data = join(dir, 'data')
  const db = await open({
    storage: { dir: data, fsync: 'never' },
    log: { level: 'silent' },
    plugins: { backup: true, http: { port: 0, bodyBytes: 1024 * 1024 } },
  })
  atEnd(t, () => db.close())
  return { db, dir, data, url: `${db.plugin('http').url}/api/v1/backups` }
}

/** Larger than the largest body, and than all buffers on the way. */
async function filled(db: Concord): Promise<string> {
  for (let i = 0; i < 40; i++) await db.put(`k/${i}`, randomBytes(100_000))
  return (await db.backup.create()).name
}

async function* inPieces(bytes: Buffer, end = bytes.length): AsyncGenerator<Buffer> {
  for (let at = 0; at < end; at += 100_000) yield bytes.subarray(at, Math.min(end, at + 100_000))
}

const put = (url: string, body: AsyncIterable<Uint8Array>): Promise<Response> =>
  fetch(url, { method: 'PUT', body: body as never, duplex: 'half' })

suite('a backup', () => {
  test('is downloaded over HTTP, and uploaded to another cluster', async (t) => {
    const { db, url } = await home(t)
    const name = await filled(db)
    const response = await fetch(`${url}/${name}`)
    assert.equal(response.status, 200)
    const bytes = Buffer.from(await response.arrayBuffer())
    assert.equal(bytes.length, Number(response.headers.get('content-length')))
    const other = await home(t)
    const sent = await put(`${other.url}/moved.backup`, inPieces(bytes))
    assert.deepEqual(
      [sent.status, await sent.json()],
      [200, { status: 'ok', data: { name: 'moved.backup', keys: 40 } }],
    )
    await other.db.backup.restore({ name: 'moved.backup' })
    assert.deepEqual(await other.db.get('k/7'), await db.get('k/7'))
    const again = await put(`${other.url}/moved.backup`, inPieces(bytes))
    assert.equal(again.status, 400)
    assert.match(await again.text(), /a backup named moved.backup already exists/)
  })

  test('that is uploaded damaged, truncated or with an invalid name is refused, and leaves no files', async (t) => {
    const { db, url, data } = await home(t)
    const name = await filled(db)
    const bytes = await readFile(join(data, 'backups', name))
    const cut = await put(`${url}/cut.backup`, inPieces(bytes, 1_000_000))
    assert.match(await cut.text(), /cut short/)
    bytes[2_000_000]! ^= 1
    const damaged = await put(`${url}/damaged.backup`, inPieces(bytes))
    assert.match(await damaged.text(), /damaged/)
    for (const odd of [
      '..%2Flog.backup',
      'a%2Fb.backup',
      '.backup',
      'x',
      '..',
      'a%00.backup',
      'a%5Cb.backup',
    ]) {
      const refused = await put(`${url}/${odd}`, inPieces(bytes, 10))
      assert.ok(refused.status >= 400 && refused.status < 500, `${odd}: ${refused.status}`)
      await refused.arrayBuffer()
    }
    assert.deepEqual(await readdir(join(data, 'backups')), [name])
    assert.deepEqual(await readdir(join(data, 'backup')), [])
    const gone = new AbortController()
    const halfway = async function* (): AsyncGenerator<Buffer> {
      yield bytes.subarray(0, 100_000)
      gone.abort()
      await new Promise(() => {})
    }
    await assert.rejects(
      fetch(`${url}/gone.backup`, {
        ...{ method: 'PUT', body: halfway() as never, duplex: 'half' },
        signal: gone.signal,
      }),
    )
    while ((await readdir(join(data, 'backup'))).length > 0)
      await new Promise((resolve) => setImmediate(resolve))
    assert.deepEqual(await readdir(join(data, 'backups')), [name])
  })

  test('is downloaded and uploaded on the command line', async (t) => {
    const { db, dir, data } = await home(t)
    const name = await filled(db)
    await writeFile(join(dir, 'concord.config.mjs'), 'export default { plugins: { backup: true } }')
    const run = commands(t, dir)
    const concord = (...words: string[]) => run(['--data', data, 'backup', ...words])
    const out = await concord('download', name, 'copy.backup')
    assert.deepEqual([out.code, out.stderr], [0, ''])
    const copy = await readFile(join(dir, 'copy.backup'))
    assert.deepEqual(JSON.parse(out.stdout), { name, sizeBytes: copy.length })
    assert.ok(copy.equals(await readFile(join(data, 'backups', name))))
    assert.notEqual((await concord('download', name, 'copy.backup')).code, 0, 'no file is overwritten')
    assert.deepEqual([(await concord('upload', 'copy.backup')).code], [0])
    assert.ok(copy.equals(await readFile(join(data, 'backups', 'copy.backup'))))
    await writeFile(join(dir, 'cut.backup'), copy.subarray(0, 1_500_000))
    const cut = await concord('upload', 'cut.backup')
    assert.match(cut.stderr, /cut short/)
    assert.equal((await db.backup.list()).length, 2)
  })

  test('is uploaded in parts: one at a wrong position is refused with the expected one', async (t) => {
    const { db } = await home(t)
    const bytes = new Uint8Array(10)
    await db.backup.upload({ name: 'a.backup', at: 0, bytes })
    const wrong = { code: 'INVALID_ARGUMENT', message: /at: found 5, expected 10/ }
    await assert.rejects(db.backup.upload({ name: 'a.backup', at: 5, bytes }), wrong)
    await assert.rejects(db.backup.upload({ name: 'a.backup', at: 10, bytes, isLast: true }), {
      code: 'CORRUPTED',
    })
    await assert.rejects(db.backup.upload({ name: 'a.backup', at: 20, bytes }), /expected 0/)
    await assert.rejects(db.backup.upload({ name: '../a.backup', at: 0, bytes, isLast: true }), {
      code: 'INVALID_ARGUMENT',
    })
  })

  test('is uploaded in parts: the next part is told why the upload has failed meanwhile', async (t) => {
    const { db, data } = await home(t)
    const { statfs } = fs.promises
    const spool = join(data, 'backup')
    t.mock.method(fs.promises, 'statfs', async (path: string) =>
      Object.assign(await statfs(path), path === spool ? { bavail: 0 } : {}),
    )
    syncBuiltinESMExports()
    t.after(() => {
      t.mock.restoreAll()
      syncBuiltinESMExports()
    })
    const bytes = new Uint8Array(10)
    // More uploads than may be open at a time, to show that each frees its place.
    for (const name of ['a', 'b', 'c', 'd', 'e'].map((one) => `${one}.backup`)) {
      await db.backup.upload({ name, at: 0, bytes })
      await until('the temporary file is deleted', async () => (await readdir(spool)).length === 0)
      await db.backup.list()
      await assert.rejects(db.backup.upload({ name, at: 10, bytes }), { code: 'STORAGE_FULL' })
    }
  })
})
