// The defaults of a node whose members a plugin manages.

import assert from 'node:assert/strict'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { test, type TestContext } from 'node:test'
import { builtins } from '../../../plugins/index.ts'
import { type Config, resolveConfig } from '../../../runtime/config/index.ts'
import { ownAddress } from '../../../runtime/discovery/own-address.ts'
import { open } from '../../../runtime/index.ts'
import { HeldClock } from '../../support/clock.ts'
import { temporary } from '../../support/node.ts'

const cluster = { name: 'app', secret: 'sixteen characters', discovery: { dns: ['peers.test:4200'] } }

const resolved = (config: Config = {}) =>
  resolveConfig({ storage: 'memory', cluster, plugins: { autopilot: true }, ...config }, { builtins })

function onMachine(t: TestContext, name: string, addresses: readonly string[]): void {
  t.mock.method(os, 'hostname', () => name)
  t.mock.method(os, 'networkInterfaces', () => ({
    eth0: addresses.map((address) => ({ address, internal: false })),
  }))
  syncBuiltinESMExports()
  t.after(() => (t.mock.restoreAll(), syncBuiltinESMExports()))
}

test('a name, a secret and a DNS name are a whole cluster section', async (t) => {
  const pod = `${'a'.repeat(46)}-7d4b9c6f5d-x2x9k`
  onMachine(t, `${pod}.peers.default.svc`, ['10.0.0.7', 'fe80::1'])
  const config = await resolved({ node: { zone: 'a' } })
  assert.deepEqual(config.node, { id: pod, zone: 'a' })
  const { listen, expect, replaceAfterMs } = config.cluster!
  assert.deepEqual([listen, expect, replaceAfterMs], ['0.0.0.0:4200', 3, 1000])
  assert.deepEqual((await resolved({ cluster: { ...cluster, advertise: 'a:4200' } })).warnings, [])
})

test('an odd host name is made valid, and a machine with IPv6 listens on both versions', async (t) => {
  onMachine(t, "_Ann's PC", ['fd00::7'])
  const config = await resolved()
  assert.deepEqual([config.node.id, config.cluster!.listen], ['Ann-s-PC', '[::]:4200'])
})

test('options that are set, and a config without the plugin, get no such defaults', async () => {
  const own = { listen: '127.0.0.1:4300', expect: 1, replaceAfterMs: 5000 }
  const config = await resolved({ node: { id: 'mine' }, cluster: { ...cluster, ...own } })
  assert.equal(config.node.id, 'mine')
  assert.deepEqual({ ...config.cluster, ...own }, config.cluster)
  await assert.rejects(resolved({ plugins: {} }), /expected either members or expect/)
})

test('a data directory keeps its name on another host', async (t) => {
  const storage = { dir: await temporary(t) }
  await (await open({ node: { id: 'first-host' }, storage })).close()
  assert.equal((await resolved({ storage })).node.id, 'first-host')
})

test('an incomplete cluster section is refused by the name of the missing option', async () => {
  const { name, secret, discovery } = cluster
  await assert.rejects(resolved({ cluster: { name, secret } }), /cluster\.discovery.*expected dns/)
  await assert.rejects(resolved({ cluster: { name, discovery } }), /cluster\.secret.*found none/)
  await assert.rejects(resolved({ cluster: { ...cluster, listen: '0.0.0.0:0' } }), /cluster\.advertise/)
})

/** DNS lists `listed` after a second. */
async function addressAmong(hosts: readonly string[], listed: readonly string[] = []): Promise<string> {
  const clock = new HeldClock()
  const listedAtMs = clock.nowMs + 1000
  const lookUp = async () => (clock.nowMs < listedAtMs ? Promise.reject(new Error('SERVFAIL')) : listed)
  const found = ownAddress({ clock, listen: { host: '::', port: 4200 }, hosts, lookUp })
  await Promise.allSettled([found, clock.advance(31_000)])
  return found
}

test("the address for peers is the machine's, and of several the one that DNS lists", async () => {
  assert.equal(await addressAmong(['fd00::7']), '[fd00::7]:4200')
  assert.equal(await addressAmong(['fd00::7', '10.0.0.7']), '10.0.0.7:4200')
  const both = ['10.0.0.7', 'fd00::7']
  assert.equal(await addressAmong([...both, 'fd01::7'], ['[fd01::7]:4200']), '[fd01::7]:4200')
  assert.equal(await addressAmong(both, ['[fd00::6]:4200']), '[fd00::7]:4200')
  assert.equal(await addressAmong(both, ['10.0.0.6:4200', '[fd00::6]:4200']), '10.0.0.7:4200')
  const hosts = ['10.0.0.7', '10.1.0.7']
  assert.equal(await addressAmong(hosts, ['10.1.0.6:4200', '10.1.0.7:4200']), '10.1.0.7:4200')
  await assert.rejects(addressAmong(hosts), {
    code: 'INVALID_OPTION',
    message: /^cluster\.advertise: .*10\.0\.0\.7:4200, 10\.1\.0\.7:4200, and DNS has listed none/,
  })
  await assert.rejects(addressAmong([]), /cluster\.advertise: .*besides loopback/)
})
