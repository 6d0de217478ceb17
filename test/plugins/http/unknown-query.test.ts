/** Query parameters that a route does not declare: ignored where it has none of its own, and never input. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { api } from '../../support/http-api.ts'
import { temporary } from '../../support/node.ts'

test('routes without query fields ignore unknown parameters', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { auth: true, query: true } })
  const { token } = await db.plugin('auth').bootstrap()
  const headers = { authorization: `Bearer ${token}` }
  const unknown = 'page=1&page=2&_=17&expires=5&toString=1'

  const made = await call('POST', `/api/v1/tokens?${unknown}`, { headers, body: { name: 'app' } })
  assert.equal(made.status, 200, made.text)
  assert.deepEqual([made.body.data.expiresIn, made.body.data.roles, made.body.data.grants], [null, [], []])
  const path = `/api/v1/tokens/${made.body.data.id}`
  assert.equal((await call('GET', `/api/v1/tokens?${unknown}`, { headers })).body.data.length, 2)
  assert.equal((await call('POST', `${path}/rotate?${unknown}`, { headers })).status, 200)
  const old = { headers: { authorization: `Bearer ${made.body.data.token}` } }
  assert.equal((await call('GET', '/api/v1/can-i?permission=read', old)).status, 401, 'no overlap was given')
  assert.equal((await call('PUT', `${path}/roles/viewer?${unknown}`, { headers })).status, 200)
  const tokens = await db.plugin('auth').listTokens()
  assert.deepEqual(tokens.find(({ name }) => name === 'app')?.roles, ['viewer'])

  // What these routes do declare is still checked, as are those with query fields of their own.
  assert.equal((await call('GET', '/api/v1/tokens?timeout_ms=soon', { headers })).status, 400)
  assert.equal((await call('DELETE', `${path}?forse=true`, { headers })).status, 400)
})

test('a strict operation refuses an unknown parameter', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { query: true } })
  await db.put('tmp/a', 1)
  const { status, text } = await call('POST', '/api/v1/delete-where?dryrun=true', {
    body: { prefix: 'tmp/' },
  })
  assert.equal(status, 400)
  assert.match(text, /query: there is no .{1,3}dryrun/)
  assert.equal(await db.get('tmp/a'), 1)
})

test('a cleanup of backups refuses an unknown parameter, and deletes nothing', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { backup: { dir: await temporary(t) } } })
  await db.backup.create()
  await db.backup.create()
  for (const unknown of ['dryRun=true', 'keep_days=90']) {
    const { status, text } = await call('POST', `/api/v1/backups/cleanup?keepCount=1&${unknown}`)
    assert.equal(status, 400, text)
  }
  assert.equal((await db.backup.list()).length, 2)
  const { removed } = await db.backup.cleanup({ keepCount: 1, keepDays: 0 })
  assert.equal(removed.length, 1)
})

test('a route that writes and has no dry run refuses dryRun', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { query: true } })
  await db.indexes.create({ name: 'email', prefix: 'user/', path: 'email' })
  const { status, text } = await call('DELETE', '/api/v1/indexes/email?dryRun=true')
  assert.equal(status, 400, text)
  assert.match(text, /dryRun: found .*true.*, expected none/)
  assert.equal((await db.indexes.list()).length, 1)
  assert.equal((await call('DELETE', '/api/v1/indexes/email?dryRun=false')).status, 200)
})

test('a deletion without a dry run refuses dryRun in its body too', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { query: true } })
  await db.put('a', 1)
  await db.indexes.create({ name: 'email', prefix: 'user/', path: 'email' })
  for (const path of ['/api/v1/kv/a', '/api/v1/indexes/email']) {
    assert.equal((await call('DELETE', `${path}?dryRun=true`)).status, 400)
    const { status, text } = await call('DELETE', path, { body: { dryRun: true } })
    assert.equal(status, 400, text)
    assert.match(text, /dryRun: found in the body, expected none/)
  }
  assert.deepEqual([await db.get('a'), (await db.indexes.list()).length], [1, 1])
  assert.ok((await call('DELETE', '/api/v1/kv/a', { body: { dryRun: false } })).status < 300)
  assert.equal(await db.get('a'), undefined)
})
