/**
 * Authentication of peers by the secret of the cluster or by certificates, and what both sides log of a
 * refusal.
 */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'
import { type Certificate, createAuthority } from '../../support/certificates.ts'
import { rejection } from '../../support/outcome.ts'
import { type NodeConfig, rolesOf, type LocalCluster, localCluster } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']

async function isOutside(node: Concord): Promise<void> {
  await assert.rejects(node.put('a', 1, { timeoutMs: 300 }), { code: 'NO_LEADER', outcome: 'not-applied' })
  assert.equal((await node.status()).clusterId, '')
}

test('a node with another secret is refused, and both sides log it', async (t) => {
  const { start, logOf } = await localCluster(t, NAMES, { storage: 'memory' })
  const nodes = [await start('n1'), await start('n2')]
  nodes.push(await start('n3', { cluster: { secret: 'quite another secret' } }))
  await until('the wrong secret is logged', () =>
    logOf('n3').includes('cannot connect to the peer: it refuses the cluster.secret of this node'),
  )
  await until('the wrong secret is logged', () => logOf('n1').includes('its cluster.secret is different'))
  await Promise.all(nodes.map(isOutside))
})

/** Files as an operator has them: the authority, and a certificate for each name. */
function certificates(
  { dir }: LocalCluster,
  name: string,
  { cert, key }: Certificate,
  ca: string,
): NodeConfig {
  const at = join(dir, `tls-${name}`)
  mkdirSync(at)
  const files = { ca: join(at, 'ca.pem'), cert: join(at, 'cert.pem'), key: join(at, 'key.pem') }
  writeFileSync(files.ca, ca)
  writeFileSync(files.cert, cert)
  writeFileSync(files.key, key, { mode: 0o600 })
  return { cluster: { secret: undefined, tls: files } }
}

test('H92: with certificates three nodes form a cluster; one of another authority is refused, and both sides log it', async (t) => {
  const place = await localCluster(t, NAMES, { storage: 'memory' })
  const authority = createAuthority('ours')
  const other = createAuthority('theirs')
  const start = (name: string, { issue }: typeof authority, suffix = '', ca = authority.cert) =>
    place.start(name, certificates(place, name + suffix, issue(name, ['server', 'client']), ca))
  const first = await start('n1', authority)
  const second = await start('n2', authority)
  // It trusts the others, so both logs have to say that it is the one that is not trusted.
  const stranger = await start('n3', other, '-of-another', authority.cert + other.cert)
  await until('the wrong certificate is logged', () =>
    /n\d\/\S+ does not trust the certificate of the connecting node/.test(place.logOf('n3')),
  )
  await until('the wrong certificate is logged', () =>
    /does not trust (?:its certificate|the certificate of )/.test(place.logOf('n1')),
  )
  assert.doesNotMatch(place.logOf('n3'), /n3\/\S+ does not trust|this node does not trust/)
  await Promise.all([first, second, stranger].map(isOutside))
  await stranger.close()
  const third = await start('n3', authority)
  await Promise.all([first, second, third].map((node) => node.ready()))
  await third.put('a', 1)
  assert.equal(await first.get('a'), 1)
  assert.deepEqual(await rolesOf(second), { voters: NAMES, learners: [] })
})

test('H92: a node does not start with the certificate of another', async (t) => {
  const place = await localCluster(t, NAMES, { storage: 'memory' })
  const authority = createAuthority('ours')
  const { code, message } = await rejection(
    place.start('n3', certificates(place, 'n3', authority.issue('n2'), authority.cert)),
  )
  assert.equal(code, 'INVALID_OPTION')
  assert.match(message, /cluster\.tls\.cert.*is for n2, n2\.example, not for this node: expected n3/)
})
