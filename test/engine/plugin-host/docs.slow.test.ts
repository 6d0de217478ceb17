// Checks the examples of the pages on plugins: every TypeScript block compiles, and its plugin does what the page says.
// test/system/packaging/tutorials.ts types the commands of plugins.md.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, test, type TestContext } from 'node:test'
import { pathToFileURL } from 'node:url'
import { usedPlugin } from '../../../runtime/config/load/plugin-source.ts'
import type { Operation } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { apiOf } from '../../support/http-api.ts'
import { memoryNode } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { project, type Project } from './project.ts'
import { all, call } from './surfaces.ts'

const read = (page: string) => readFileSync(new URL(`../../../docs/${page}.md`, import.meta.url), 'utf8')

function modulesOf(markdown: string): { file: string; text: string }[] {
  return [...markdown.matchAll(/^```ts ?(.*)\n([^]*?)^```$/gm)].map(([, file = '', text = '']) => {
    assert.match(file, /^[\w.-]+\.ts$/, 'every block of TypeScript is named, so that it is tested')
    return { file, text }
  })
}

// The config under "Packaging" needs the installed package, so only the tests of packaging can use it.
const tutorial = read('plugins').split('\n## Packaging\n')[0]!
const modules = [tutorial, read('plugin-slices'), read('plugin-reference')].flatMap(modulesOf)

let at: Project
before(() => {
  at = project()
  for (const { file, text } of modules) at.write(file, text)
})
after(() => at[Symbol.dispose]())

async function loadPlugin(name: string) {
  const candidate = await usedPlugin(`./${name}.ts`, name, at.path('concord.config.ts'))
  return candidate.load()
}

async function clusterWith(t: TestContext, name: string) {
  const config = { use: [await loadPlugin(name)], plugins: { [name]: true } }
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  return cluster
}

test('every module compiles', () => {
  assert.ok(modules.length >= 9, `${modules.length} modules`)
  assert.deepEqual(at.typecheck(modules.map(({ file }) => file)), [])
})

test('mortal.ts gives a TTL only to sessions that have none', async (t) => {
  const db = await memoryNode(t, { use: [await loadPlugin('mortal')], plugins: { mortal: true } as object })
  await db.put('session/1', 1, { ttl: 60 })
  await db.putMany(['session/2', 'other'].map((key) => ({ key, value: 1 })))
  assert.ok((await db.ttl('session/1'))! <= 60)
  assert.ok((await db.ttl('session/2'))! > 80_000)
  assert.equal(await db.ttl('other'), null)
})

test('sell.ts prints the output on the page, and seats.test.ts passes', async () => {
  const [, prints] = /^node sell\.ts\n```\n\n```text\n([^]*?)^```$/m.exec(tutorial)!
  assert.equal(await at.run('sell.ts'), prints)
  assert.match(await at.run('seats.test.ts'), /pass 1\n/)
})

test('seats.ts lets only its own writes pass, also over HTTP', async (t) => {
  const plugins = { seats: { count: 50 }, auth: true, http: { port: 0 } }
  const node = await memoryNode(t, { use: [await loadPlugin('seats')], plugins })
  const grants = [{ prefix: 'seats/', permissions: ['read', 'write'] as const }]
  const { token } = await node.plugin('auth').createToken({ name: 'ada', grants })
  const db = node.with({ token })
  const headers = { authorization: `Bearer ${token}` }
  const api = apiOf(node)

  const sale = await api.call('POST', '/api/v1/seats/sell', { body: { seat: 12, buyer: 'ada' }, headers })
  assert.equal(sale.body.data, true)
  assert.equal(await call(db, 'seats.sell', { seat: 12, buyer: 'eve' }), false)
  await fails(call(db, 'seats.sell', { seat: 51, buyer: 'eve' }), 'INVALID_ARGUMENT', /at most 50/)
  await assert.rejects(db.put('seats/12', 'eve'), { code: 'RULE_BROKEN' })
  const put = await api.call('PUT', '/api/v1/kv/seats%2F12', { body: { value: 'eve' }, headers })
  assert.equal(put.body.error.code, 'RULE_BROKEN')
  const buyer = await api.call('GET', '/api/v1/seats/buyer?seat=12', { headers })
  assert.equal(buyer.body.data, 'ada')
})

test('census.ts goes on counting, whichever node crashes', async (t) => {
  const cluster = await clusterWith(t, 'census')
  for (const [earlierSessions, name] of ['n1', 'n2', 'n3'].entries()) {
    cluster.crash(name)
    const { db } = await cluster.leader()
    await db.put(`session/${name}`, 'token')
    await cluster.advance(90_000)
    assert.equal(await db.get('stats/sessions'), earlierSessions + 1)
    await cluster.start(name)
  }
})

test('bans.ts refuses sessions on every node, even if the ban is not awaited', async (t) => {
  const cluster = await clusterWith(t, 'bans')
  const { db } = cluster.node('n1')
  await Promise.all([
    call(db, 'bans.add', { user: 'eve' }),
    fails(db.put('session/eve/phone', 'token'), 'RULE_BROKEN', /eve is banned/),
  ])
  await fails(cluster.node('n2').db.put('session/eve/phone', 'token'), 'RULE_BROKEN', /eve is banned/)
  await cluster.node('n2').db.put('session/ada/phone', 'token')
  await fails(call(db, 'bans.add', { user: 'a/b' }), 'INVALID_ARGUMENT', /1 to 64/)
})

test('a store that has used bans.ts opens without it only after retiring it', async () => {
  at.write(
    'retire.ts',
    `import { open } from 'concord-kv'
    import { bans } from './bans.ts'

    const base = { storage: { dir: './retire-data' }, log: { level: 'silent' } } as const
    const openWithPlugin = () => open({ ...base, use: [bans], plugins: { bans: true } })
    let db = await openWithPlugin()
    await db.bans.add({ user: 'eve' })
    await db.close()
    await open(base).catch((error) => console.log(error.code))

    db = await openWithPlugin()
    await db.cluster.retire('bans')
    await db.close()
    db = await open(base)
    console.log('opened')
    await db.close()`,
  )
  assert.equal(await at.run('retire.ts'), 'SLICE_MISSING\nopened\n')
})

test('sold.ts streams the sold seats', async (t) => {
  const { sold } = (await import(pathToFileURL(at.path('sold.ts')).href)) as { sold: Operation }
  const hall = { name: 'hall', version: '1.0.0', apiVersion: 1, setup() {}, operations: { sold } }
  const db = await memoryNode(t, { use: [hall], plugins: { hall: true } as object })
  await db.put('seats/12', 'ada')
  const records = call(db, 'sold') as unknown as AsyncIterable<unknown>
  assert.deepEqual(await all(records), [{ key: 'seats/12' }])
})

test('publisher.ts lets only admins write below prod/, applies a retry once, and names the caller', async (t) => {
  const db = await memoryNode(t, {
    use: [await loadPlugin('publisher')],
    plugins: { publisher: true, auth: true, 'event-stream': true } as object,
  })
  const as = async (name: string, role: string) =>
    db.with({ token: (await db.plugin('auth').createToken({ name, roles: [role] })).token })
  const ada = await as('ada', 'admin')
  const setting = { name: 'limit', value: '5' }
  await fails(ada.put('prod/limit', '9'), 'RULE_BROKEN')
  await fails(call(await as('bob', 'editor'), 'publisher.publish', setting), 'FORBIDDEN')
  await call(ada, 'publisher.publish', setting, { requestId: 'first' })
  await call(ada, 'publisher.publish', setting, { requestId: 'first' })
  await ada.put('plain/limit', '5')
  const actorsOf = async (key: string) => (await ada.history({ key })).changes.map(({ actor }) => actor)
  const [adasName] = await actorsOf('plain/limit')
  assert.ok(adasName)
  assert.deepEqual(await actorsOf('prod/limit'), [adasName])
})

test('shelf.ts answers below /api/v1', async (t) => {
  const db = await memoryNode(t, {
    use: [await loadPlugin('shelf')],
    plugins: { shelf: true, http: { port: 0 } } as object,
  })
  await db.put('shelf/dune', 'A3')
  const { body } = await apiOf(db).call('GET', '/api/v1/shelf/dune')
  assert.deepEqual(body, { status: 'ok', data: 'A3' })
})
