// The secret and the certificates of a cluster are replaced while it serves.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Authority, createAuthority } from '../../support/certificates.ts'
import { SECRET, localCluster } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'

const NEW_SECRET = 'the new secret of the cluster'

test('two rolling restarts replace the secret, after which the old one is refused', async (t) => {
  const names = ['a', 'b', 'c']
  const cluster = await localCluster(t, names)
  const nodes = await cluster.startAll()
  await nodes[0]!.put('key', 'value')
  for (const secret of [[SECRET, NEW_SECRET], NEW_SECRET]) {
    for (const [at, name] of names.entries()) {
      await nodes[at]!.close()
      nodes[at] = await cluster.start(name, { cluster: { secret } })
      for (const db of nodes) assert.equal(await db.get('key', { consistency: 'strong' }), 'value')
    }
  }
  for (const name of names) assert.doesNotMatch(cluster.logOf(name), /cluster\.secret/)
  await nodes[0]!.close()
  const outdated = await cluster.start('a')
  await until('a is refused', () => cluster.logOf('a').includes('it refuses the cluster.secret of this node'))
  assert.equal((await outdated.status()).ready, false)
})

test('a member uses renewed files of cluster.tls, and keeps the previous ones while the new ones do not fit', async (t) => {
  const cluster = await localCluster(t, ['a', 'b'])
  const filesOf = (name: string) => ({
    ca: join(cluster.dir, `${name}-ca.pem`),
    cert: join(cluster.dir, `${name}.pem`),
    key: join(cluster.dir, `${name}.key`),
  })
  const issue = (name: string, authority: Authority): void => {
    const texts = { ca: authority.cert, ...authority.issue(name) }
    for (const part of ['ca', 'cert', 'key'] as const) writeFileSync(filesOf(name)[part], texts[part])
  }
  const start = (name: string) => cluster.start(name, { cluster: { secret: undefined, tls: filesOf(name) } })
  const [first, second] = [createAuthority('first'), createAuthority('second')]
  for (const name of ['a', 'b']) issue(name, first)
  await start('a')

  writeFileSync(filesOf('a').cert, first.issue('a').cert)
  await until('a reports the key', () =>
    /previous ones stay in use: .*is not the key/.test(cluster.logOf('a')),
  )
  const before = await start('b')
  await before.ready()
  await before.put('key', 'value')
  await before.close()

  for (const name of ['a', 'b']) issue(name, second)
  await until('a has the new files', () => cluster.logOf('a').includes('loaded the renewed files'))
  assert.equal(await (await start('b')).get('key', { consistency: 'strong' }), 'value')
})
