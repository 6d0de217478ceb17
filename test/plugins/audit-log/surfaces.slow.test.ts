// The log on other surfaces: over HTTP, where every response is checked against the API document, and with a
// plugin that traces calls.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { randomBytes, randomUUID } from 'node:crypto'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type AuditEntry, type Store, connect } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { api, apiOf } from '../../support/http-api.ts'
import { atEnd } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { all, audited, entriesOf, filesOf, inWords } from './log.ts'

test('over HTTP, entries can be written, found, exported and verified', async (t) => {
  const { call } = await api(t, {}, { plugins: { 'audit-log': { plainKeys: true } } })
  assert.equal((await call('PUT', '/api/v1/kv/a', { body: { value: 1 } })).status, 200)
  assert.equal(
    (await call('POST', '/api/v1/audit', { body: { operation: 'login', user: 'zoe' } })).status,
    200,
  )
  const found = await call('GET', '/api/v1/audit?limit=2')
  const entries = found.text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as AuditEntry)
  assert.deepEqual(inWords(entries, 'operation', 'key', 'via', 'on_behalf_of'), [
    'login - - zoe',
    'put a plugin -',
  ])
  assert.equal((await call('GET', '/api/v1/audit/verify')).body.data.result, 'intact')
  assert.equal((await call('GET', '/api/v1/audit/stats')).body.data.files, 1)
  assert.match((await call('GET', '/api/v1/audit/export?format=csv')).text, /timestamp,operation/)
  const file = (path: string, accept: string) =>
    call('GET', `/api/v1/audit/export${path}`, { headers: { accept } })
  const csv = await file('?operation=login', 'text/csv')
  assert.equal(csv.headers.get('content-type'), 'text/csv; charset=utf-8')
  assert.match(csv.text, /^\ufeff?timestamp,operation,[^"]*\r\n\S+Z,login,ok,.*\r\n$/)
  const lines = await file('?operation=login', 'text/plain')
  assert.equal((JSON.parse(lines.text) as AuditEntry).on_behalf_of, 'zoe')
  assert.equal((await file('?from=yesterday', 'text/csv')).status, 400)
  assert.deepEqual((await call('POST', '/api/v1/audit/cleanup')).body.data, { removed: [] })
  assert.equal((await call('GET', '/api/v1/audit?from=yesterday')).status, 400)
})

const CONDITIONAL: readonly ((db: Store) => Promise<unknown>)[] = [
  (db) => db.putIf('k', 2, { expected: 1 }),
  (db) => db.putIf('k', 3, { condition: (value) => value === 2 }),
  (db) => db.putIf('k', 4, { condition: () => true, requestId: randomUUID() }),
  (db) => db.txn(async (tx) => tx.put('k', ((await tx.get<number>('k')) ?? 0) + 1)),
  (db) => db.txn({ compare: [], success: [{ op: 'touch', key: 'k', ttl: 60 }] }),
  (db) => db.txn(async (tx) => tx.get('k')),
  (db) => db.txn({ compare: [], success: [{ op: 'get', key: 'k' }] }),
  (db) => db.deleteIf('k', { condition: () => true }),
]

test('conditional writes are logged under the called operation', async (t) => {
  const { db, dir } = await audited(t, { plainKeys: true }, { plugins: { http: { port: 0 } } })
  const { url } = db.plugin('http')
  const clients = await Promise.all([connect(`${dir}/data`), connect(url!)])
  atEnd(t, () => Promise.all(clients.map((client) => client.close())))
  const found: string[][] = []
  for (const store of [db, ...clients]) {
    const before = (await entriesOf(db)).length
    await store.put('k', 1)
    for (const call of CONDITIONAL) await call(store)
    const entries = (await entriesOf(db)).slice(before)
    assert.ok(entries.every(({ revision }) => revision !== undefined))
    found.push(inWords(entries, 'operation', 'key', 'keys'))
  }
  // A call that only reads counts as a read.
  const expected = ['put k -', ...Array(3).fill('putIf k -'), 'txn - k', 'txn - k', 'deleteIf k -']
  assert.deepEqual(found, [expected, expected, expected])

  const { call } = apiOf(db)
  const made = await call('PUT', '/api/v1/kv/k', { body: { value: 1 } })
  const headers = { 'if-match': made.headers.get('etag')! }
  assert.equal((await call('DELETE', '/api/v1/kv/k', { headers })).status, 200)
  const run = commands(t, dir)
  assert.equal((await run(['put', 'k', '1', '--if-absent'])).code, 0)
  assert.deepEqual(inWords((await entriesOf(db)).slice(-3), 'operation', 'key', 'via'), [
    'put k plugin',
    'deleteIf k plugin',
    'putIf k client',
  ])
})

test('an export as CSV has no formula for a spreadsheet that splits at semicolons', async (t) => {
  const { db } = await audited(t)
  await db.audit.log({ operation: 'login;=1+1;@SUM(1)' })
  const csv = (await all(db.audit.export({ format: 'csv' }))).join('')
  assert.match(csv, /,"login;'=1\+1;'@SUM\(1\)",/)
})

test('a long export has each line once and in order, also by socket and for reads that overlap', async (t) => {
  const { db, dir, log } = await audited(t)
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  await Promise.all(Array.from({ length: 1000 }, (_, at) => db.put(`k${at}`, at)))
  const lines = await all(db.audit.export())
  const written = [...(await filesOf(log))].flatMap(([, text]) => text.split(/(?<=\n)/))
  assert.ok(written.length >= 1000)
  assert.deepEqual(lines, written)
  for (const store of [db, client]) {
    assert.deepEqual(await all(store.audit.export()), written)
    const iterator = store.audit.export()[Symbol.asyncIterator]()
    const results = await Promise.all([...written, 'the end'].map(() => iterator.next()))
    assert.deepEqual(
      results.map(({ value }) => value as unknown),
      [...written, undefined],
    )
  }
})

test('a custom plugin command is logged as its operation', async (t) => {
  const { db, dir } = await audited(t, { plainKeys: true }, { plugins: { backup: true } })
  await db.put('k', 1)
  const run = commands(t, dir)
  const { name } = JSON.parse((await run(['backup', 'create', '-o', 'json'])).stdout) as { name: string }
  assert.equal((await run(['backup', 'list'])).code, 0)
  assert.equal((await run(['backup', 'restore', name, '--yes'])).code, 0)
  assert.notEqual((await run(['backup', 'restore', 'none.backup', '--yes'])).code, 0)
  assert.deepEqual(inWords(await entriesOf(db), 'operation', 'result', 'target', 'via'), [
    'put ok - application',
    'backup.create ok - client',
    `backup.restore ok ${name} client`,
    'backup.restore error none.backup client',
  ])
})

test('a refused read has the name of the call that needed it', async (t) => {
  const { db, dir } = await audited(t, { plainKeys: true }, { plugins: { auth: true } })
  const { token: root } = await db.plugin('auth').bootstrap()
  const admin = db.with({ token: root })
  const grants = [{ prefix: 'own/', permissions: ['read', 'write'] }] as const
  const { token } = await admin.tokens.create({ name: 'app', grants })
  const remote = await connect(`${dir}/data`, { token })
  atEnd(t, () => remote.close())
  for (const store of [db.with({ token }), remote]) {
    await rejection(store.putIf('k', 1, { condition: () => true }))
    await rejection(store.txn(async (tx) => tx.get('k')))
  }
  const refused = (await entriesOf({ audit: admin.audit })).filter(({ code }) => code === 'FORBIDDEN')
  assert.deepEqual(
    refused.map(({ operation, key, keys = [key], via }) => `${operation} ${keys.join()} ${via}`),
    ['putIf k application', 'txn k application', 'putIf k client', 'txn k client'],
  )
})

test('entries have the trace of their call', async (t) => {
  const active = new AsyncLocalStorage<string>()
  const tracer = definePlugin({
    name: 'tracer',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.telemetry.trace({
        call: () => ({ trace: 'recorded', run: (work) => work(), ended: () => undefined }),
        request: () => ({
          headers: { traceparent: '' },
          run: (work) => active.run('request', work),
          ended: () => undefined,
        }),
        logFields: () => ({ trace_id: active.getStore(), span_id: 'b' }),
      })
    },
  })
  const plugins = { tracer: true, http: { port: 0 } }
  const { db } = await audited(t, {}, { use: [tracer], plugins })
  await active.run('first', () => db.put('a', 1))
  await active.run('second', () => db.txn(async (tx) => tx.put('a', 1)))
  await active.run('third', () => db.delete('')).catch(() => undefined)
  await active.run('fourth', () => db.audit.log({ operation: 'login' }))
  await apiOf(db).call('PUT', '/api/v1/kv/a', { body: '{' })
  assert.deepEqual(inWords(await entriesOf(db), 'operation', 'trace_id', 'span_id'), [
    'put first b',
    'txn second b',
    'delete third b',
    'login fourth b',
    'PUT /kv/:key request b',
  ])
})

test('backup transfers are logged over HTTP and connect()', async (t) => {
  const config = { plugins: { auth: true, backup: true, http: { port: 0 } } } as const
  const { db, dir } = await audited(t, { plainKeys: true }, config)
  const { token, id } = await db.plugin('auth').bootstrap()
  const admin = db.with({ token })
  const { token: weak, id: weakId } = await admin.tokens.create({ name: 'weak' })
  const { name } = await admin.backup.create()
  const before = (await entriesOf(admin)).length
  const url = `${db.plugin('http').url}/api/v1/backups`
  const ask = async (method: string, file: string, secret: string, body?: Uint8Array<ArrayBuffer>) => {
    const response = await fetch(`${url}/${file}`, {
      method,
      headers: { authorization: `Bearer ${secret}` },
      ...(body && { body }),
    })
    return { status: response.status, bytes: new Uint8Array(await response.arrayBuffer()) }
  }
  const { status, bytes } = await ask('GET', name, token)
  assert.equal(status, 200)
  assert.equal((await ask('PUT', 'copy.backup', token, bytes)).status, 200)
  assert.equal((await ask('PUT', 'copy.backup', token, bytes)).status, 400)
  assert.equal((await ask('GET', name, weak)).status, 403)
  const remote = await connect(`${dir}/data`, { token })
  atEnd(t, () => remote.close())
  for await (const _ of remote.backup.download({ name }));
  const found = (await entriesOf(admin)).slice(before)
  assert.deepEqual(inWords(found, 'operation', 'target', 'code', 'user', 'via'), [
    `backup.download ${name} - token:${id} plugin`,
    `backup.upload copy.backup - token:${id} plugin`,
    `backup.upload copy.backup INVALID_ARGUMENT token:${id} plugin`,
    `GET /backups/:name - FORBIDDEN token:${weakId} client`,
    `backup.download ${name} - token:${id} client`,
  ])
})

test('backup service calls are logged as their operations', async (t) => {
  const { db } = await audited(t, {}, { plugins: { backup: true } })
  const service = db.plugin('backup')
  const caller = { signal: new AbortController().signal, actor: 'zoe' }
  const { name } = await service.create(caller)
  const { revision } = await service.restore({ name }, db, caller)
  const { content } = await service.contentOf(name)
  await service.receive('copy.backup', content, caller.signal)
  await rejection(service.restore({ name: 'none.backup' }, db, caller))
  await service.cleanup({ keepCount: 1 })
  const entries = await entriesOf(db)
  assert.deepEqual(inWords(entries, 'operation', 'result', 'target', 'user', 'via'), [
    'backup.create ok - zoe application',
    `backup.restore ok ${name} zoe application`,
    `backup.download ok ${name} - application`,
    'backup.upload ok copy.backup - application',
    'backup.restore error none.backup zoe application',
    'backup.cleanup ok - - application',
  ])
  assert.equal(entries[1]!.revision, revision)
})

test('an upload in parts has one entry, also if it fails', async (t) => {
  const { db, dir } = await audited(t, {}, { plugins: { backup: true } })
  for (let i = 0; i < 10; i++) await db.put(`k/${i}`, randomBytes(100_000))
  const { name } = await db.backup.create()
  const run = commands(t, dir)
  assert.equal((await run(['backup', 'download', name, 'copy.backup'])).code, 0)
  const bytes = await readFile(join(dir, 'copy.backup'))
  assert.ok(bytes.length > 3 * 256 * 1024)
  await writeFile(join(dir, 'cut.backup'), bytes.subarray(0, 600_000))
  const before = (await entriesOf(db)).length
  assert.equal((await run(['backup', 'upload', 'copy.backup'])).code, 0)
  assert.notEqual((await run(['backup', 'upload', 'cut.backup'])).code, 0)
  const found = (await entriesOf(db)).slice(before)
  assert.deepEqual(inWords(found, 'operation', 'result', 'target', 'via'), [
    'backup.upload ok copy.backup client',
    'backup.upload error cut.backup client',
  ])
})
