// Backups in a directory that the call names.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { copyFile, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'

import { definePlugin } from '../../../engine/plugin.ts'
import { type Store, connect, open } from '../../../runtime/index.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const plugins = { backup: true } as const

/** Names have milliseconds, so a second backup in the same one would be refused. */
async function created(db: Store, path?: string): Promise<string> {
  const { name, createdAt } = await db.backup.create(path === undefined ? {} : { path })
  await until('the clock has moved on', () => Date.now() > Date.parse(createdAt))
  return name
}

test('a backup at a path is listed, verified and restored there, and only there', async (t) => {
  const dir = await temporary(t)
  const path = join(dir, 'not', 'yet')
  const db = await fileNode(t, dir, { plugins: { backup: { key: '0123456789abcdef'.repeat(4) } } })
  await db.put('a', 1)
  assert.deepEqual(await db.backup.list({ path }), [])
  const made = await db.backup.create({ path })
  const { name } = made
  assert.deepEqual([await readdir(path), made.isEncrypted], [[name], true])
  assert.deepEqual([await db.backup.list({ path }), await db.backup.list()], [[made], []])
  assert.equal((await db.backup.verify({ path, name })).isValid, true)
  await db.put('a', 2)
  await assert.rejects(db.backup.restore({ name }), { code: 'INVALID_ARGUMENT' })
  await assert.rejects(db.backup.restore({ path: dir, name: `not/yet/${name}` }), {
    code: 'INVALID_ARGUMENT',
  })
  await db.backup.restore({ path, name })
  assert.equal(await db.get('a'), 1)
  for (const wrong of ['', 'a\0b', join(path, name)])
    await assert.rejects(db.backup.create({ path: wrong }), { code: 'INVALID_ARGUMENT', message: /path/ })
})

test('only cleanup with the path deletes there, and only what this cluster has created', async (t) => {
  const path = await temporary(t)
  const db = await fileNode(t, await temporary(t), { plugins })
  const other = await fileNode(t, await temporary(t), { plugins })
  const [foreign, old, newest] = [
    await created(other, path),
    await created(db, path),
    await created(db, path),
  ]
  await copyFile(join(path, old), join(path, 'copy.backup'))
  const users = ['notes.txt', 'concord_backup_20200101T000000.000Z.backup', `${old}.concord.part`]
  for (const name of users) await writeFile(join(path, name), 'mine')
  const [first] = [await created(db), await created(db)]
  assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [first] })
  assert.deepEqual(await db.backup.cleanup({ path, keepCount: 1, keepDays: 0 }), { removed: [old] })
  assert.deepEqual((await readdir(path)).sort(), [foreign, newest, 'copy.backup', ...users].sort())
})

test('a path is refused from clients, over HTTP, from plugins, and in the owner of a shared node', async (t) => {
  const dir = await temporary(t)
  const path = join(dir, 'elsewhere')
  const gateway = definePlugin({
    name: 'gateway',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ({ ctx }),
  })
  const config = { use: [gateway], plugins: { ...plugins, http: { port: 0 }, gateway: true } }
  const db = await fileNode(t, dir, config)
  const { url, call, document } = apiOf(db)
  const { name } = await db.backup.create()
  const log = { level: 'silent' } as const
  const others = [
    await connect(join(dir, 'data')),
    await connect(url),
    await open({ storage: { dir: join(dir, 'shared') }, shared: true, log, plugins }),
    await open({ storage: { dir: join(dir, 'thread') }, thread: true, shared: true, log, plugins }),
  ]
  for (const store of others) atEnd(t, () => store.close())
  const { ctx } = db.plugin('gateway' as never) as { readonly ctx: { readonly store: Store } }
  const refusal = { code: 'INVALID_ARGUMENT', outcome: 'not-applied', message: /path: .*node's own process/ }
  for (const [at, { backup }] of [...others, ctx.store].entries()) {
    await assert.rejects(backup.create({ path }), refusal, `store ${at}`)
    await assert.rejects(backup.list({ path }), refusal)
    await assert.rejects(backup.verify({ path, name }), refusal)
    await assert.rejects(backup.restore({ path, name }), refusal)
    await assert.rejects(backup.cleanup({ path }), refusal)
  }
  const query = `?path=${encodeURIComponent(path)}`
  for (const [method, route, body] of [
    ['POST', '', { path }],
    ['POST', query],
    ['GET', query],
    ['GET', `/${name}/verify${query}`],
    ['POST', `/${name}/restore`, { path }],
    ['POST', '/cleanup', { path }],
    ['POST', `/cleanup${query}`, {}],
  ] as const) {
    const { status, text } = await call(method, `/api/v1/backups${route}`, { body })
    assert.equal(status, 400, `${method} ${route}: ${text}`)
  }
  assert.doesNotMatch(JSON.stringify(document.paths['/api/v1/backups']), /"path"/)
  assert.deepEqual([existsSync(path), (await db.backup.list()).length], [false, 1])
  assert.equal((await call('POST', '/api/v1/backups?unknown=1', { body: '' })).status, 200)
})

test('a node on a thread takes a path from its application, but not from its clients', async (t) => {
  const [dir, path] = [await temporary(t), await temporary(t)]
  const db = await open({ storage: { dir }, thread: true, log: { level: 'silent' }, plugins })
  atEnd(t, () => db.close())
  const { name } = await db.backup.create({ path })
  assert.deepEqual(await readdir(path), [name])
  const client = await connect(dir)
  atEnd(t, () => client.close())
  await assert.rejects(client.backup.list({ path }), { code: 'INVALID_ARGUMENT' })
})
