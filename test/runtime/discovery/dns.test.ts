// Peers found by DNS: with a real server over UDP, and with resolvers that misbehave.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import type { Discovery } from '../../../engine/ports.ts'
import { type DnsAnswer, type DnsResolver, SystemResolver } from '../../../runtime/discovery/dns-resolver.ts'
import { dnsDiscovery, type DnsOptions } from '../../../runtime/discovery/dns.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { until } from '../../support/until.ts'
import { HeldClock } from '../../support/clock.ts'
import { type DnsServer, startDnsServer } from './dns-server.ts'

const SERVICE = '_concord._tcp.app.default.svc.cluster.local'
const HOST = 'app.default.svc.cluster.local'

async function looking(t: TestContext, options: DnsOptions): Promise<Discovery> {
  const discovery = dnsDiscovery({ intervalMs: 20, ...options }, systemPorts)
  const alive = setInterval(() => {}, 1000)
  t.after(() => (clearInterval(alive), discovery.close()))
  await discovery.start()
  return discovery
}

const becomes = (discovery: Discovery, expected: readonly string[]): Promise<true> =>
  until(JSON.stringify(expected), () => JSON.stringify(discovery.candidates()) === JSON.stringify(expected))

test('the pods of a headless service are found by their SRV records, as they come and go', async (t) => {
  const server = await startDnsServer(t)
  const pod = (n: number) => ({ type: 'SRV' as const, port: 4100, target: `app-${n}.${HOST}` })
  server.records.set(SERVICE, [pod(1), pod(0)])
  const discovery = await looking(t, {
    questions: [{ srv: SERVICE }],
    resolver: new SystemResolver([server.address], systemPorts),
  })
  await becomes(discovery, [`app-0.${HOST}:4100`, `app-1.${HOST}:4100`])
  server.records.set(SERVICE, [pod(0), pod(1), pod(2)])
  await becomes(discovery, [`app-0.${HOST}:4100`, `app-1.${HOST}:4100`, `app-2.${HOST}:4100`])
  server.records.set(SERVICE, [])
  await becomes(discovery, [])
  server.records.set(SERVICE, [pod(7)])
  await becomes(discovery, [`app-7.${HOST}:4100`])
  server.records.delete(SERVICE)
  await becomes(discovery, [])
})

test('lookUp asks at once, and rejects instead of giving an old or a cut list', async (t) => {
  const server = await startDnsServer(t)
  const questions = [{ host: HOST, port: 4100 }]
  const discovery = await looking(t, {
    questions,
    resolver: new SystemResolver([server.address], systemPorts),
    intervalMs: 3_600_000,
  })
  assert.deepEqual(await discovery.lookUp!(), [])
  server.records.set(HOST, [{ type: 'A', address: '10.0.0.1' }])
  assert.deepEqual(await discovery.lookUp!(), ['10.0.0.1:4100'])
  server.state = 'failing'
  await assert.rejects(discovery.lookUp!(), /DNS query for .* failed/)
  assert.deepEqual(discovery.candidates(), ['10.0.0.1:4100'])
  const resolver: DnsResolver = {
    resolve: async () => ({ values: Array.from({ length: 300 }, (_, at) => `10.0.${at >> 8}.${at & 255}`) }),
    close: () => {},
  }
  await assert.rejects((await looking(t, { questions, resolver })).lookUp!(), /256 addresses or more/)
})

test('merges A, AAAA and SRV records', async (t) => {
  const server = await startDnsServer(t)
  server.records.set(HOST, [
    { type: 'A', address: '10.0.0.2' },
    { type: 'A', address: '10.0.0.1' },
    { type: 'AAAA', address: 'fd00::1:7' },
  ])
  server.records.set(SERVICE, [{ type: 'SRV', port: 4101, target: 'other.example' }])
  const questions = [{ host: HOST, port: 4100 }, { srv: SERVICE }]
  const discovery = await looking(t, {
    questions,
    resolver: new SystemResolver([server.address], systemPorts),
  })
  await becomes(discovery, ['10.0.0.1:4100', '10.0.0.2:4100', '[fd00::1:7]:4100', 'other.example:4101'])
})

test('a server that fails or does not respond removes no peer, and is reported once', async (t) => {
  const server = await startDnsServer(t)
  server.records.set(HOST, [{ type: 'A', address: '10.0.0.1' }])
  const problems: string[] = []
  const discovery = await looking(t, {
    questions: [{ host: HOST, port: 4100 }],
    resolver: new SystemResolver([server.address], systemPorts),
    report: (problem) => problems.push(problem),
  })
  await becomes(discovery, ['10.0.0.1:4100'])
  server.state = 'failing'
  const asked = server.questions
  await until('twelve more queries arrive', () => server.questions >= asked + 12)
  assert.deepEqual(discovery.candidates(), ['10.0.0.1:4100'])
  assert.equal(problems.length, 1)
  assert.match(problems[0]!, /DNS query for app\.default\S* failed/)
  server.state = 'answering'
  server.records.set(HOST, [{ type: 'A', address: '10.0.0.9' }])
  await becomes(discovery, ['10.0.0.9:4100'])
  // During a lookup without a response: close ends it at once.
  server.state = 'silent'
  const before = server.questions
  await until('a query arrives', () => server.questions > before)
  await discovery.close()
})

const SIX = [1, 2, 3, 4, 5, 6].map((n) => `10.0.0.${n}:4100`)

/** A server that lists `SIX` as a host and as a service, and a discovery whose timeouts pass only with `clock`. */
async function listingSix(
  t: TestContext,
  questions: DnsOptions['questions'] = [{ host: HOST, port: 4100 }],
): Promise<{ server: DnsServer; discovery: Discovery; clock: HeldClock }> {
  const server = await startDnsServer(t)
  const hosts = SIX.map((address) => address.split(':')[0]!)
  server.records.set(
    HOST,
    hosts.map((address) => ({ type: 'A', address })),
  )
  server.records.set(
    SERVICE,
    hosts.map((target) => ({ type: 'SRV', target, port: 4100 })),
  )
  const clock = new HeldClock()
  const discovery = dnsDiscovery(
    { questions, resolver: new SystemResolver([server.address], { ...systemPorts, clock }) },
    { ...systemPorts, clock },
  )
  t.after(() => discovery.close())
  return { server, discovery, clock }
}

test('one query gets all records from a server that gives only three without EDNS', async (t) => {
  const { server, discovery } = await listingSix(t)
  server.select = (answers, hasEdns) => (hasEdns ? answers : answers.slice(0, 3))
  assert.deepEqual(await discovery.lookUp!(), SIX)
})

test('the whole list is collected from answers that are always cut', async (t) => {
  const { server, discovery } = await listingSix(t)
  server.select = (answers) => answers.filter((_, at) => (at + (server.questions >> 2)) % 6 < 3)
  assert.equal((await discovery.lookUp!()).length, 3)
  assert.deepEqual(await discovery.lookUp!({ whole: true }), SIX)
})

test('a query is repeated without EDNS if its response is refused, truncated, unrelated or damaged', async (t) => {
  const { server, discovery } = await listingSix(t)
  server.select = (answers, hasEdns) => (hasEdns ? answers.slice(0, 1) : answers)
  const damages: Record<string, (response: Buffer) => Buffer> = {
    refused: (response) => response.fill(0x81, 3, 4),
    truncated: (response) => response.fill(0x83, 2, 3),
    'another id': (response) => response.fill(response[0]! ^ 1, 0, 1),
    'another name': (response) => response.fill('x', 13, 14),
    'too short': (response) => response.subarray(0, -1),
    'a loop in a name': (response) => response.fill(Buffer.from([0xc0, 12]), 12, 14),
  }
  for (const [name, damage] of Object.entries(damages)) {
    server.damage = damage
    assert.deepEqual(await discovery.lookUp!(), SIX, name)
  }
})

test('a query for one IP version that fails or gets no response hides no address of the other', async (t) => {
  const { server, discovery, clock } = await listingSix(t)
  server.stateOf.AAAA = 'silent'
  const listed = discovery.lookUp!({ whole: true })
  await becomes(discovery, SIX)
  await clock.advance(250)
  assert.deepEqual(await listed, SIX)

  const other = await listingSix(t)
  other.server.stateOf.A = 'failing'
  await assert.rejects(other.discovery.lookUp!(), /DNS query for .* failed/)
  other.server.records.set(HOST, [{ type: 'AAAA', address: 'fd00::7' }])
  assert.deepEqual(await other.discovery.lookUp!({ whole: true }), ['[fd00::7]:4100'])
})

test('the age that a list may have follows from the TTLs of its answers', async (t) => {
  for (const [name, ttls, seconds] of [
    ['Consul', [0, 0], 1],
    ['Docker', [600, 600], 1],
    ['CoreDNS', [0, 30, 2], 31],
    ['a cache that does not count down', [60, 60], 30],
    ['a cache of a minute', [60, 59], 61],
    ["a cache with Docker's TTL", [600, 599], 301],
  ] as const) {
    for (const questions of [undefined, [{ srv: SERVICE }]]) {
      const { server, discovery } = await listingSix(t, questions)
      for (server.ttl of ttls) await discovery.lookUp!()
      assert.equal(discovery.maxAgeMs!(), 1000 * seconds, name)
    }
  }
})

class Scripted implements DnsResolver {
  asked = 0
  answers: readonly { readonly name: string; readonly port: number }[] = []
  close = (): void => {}
  resolve(): Promise<DnsAnswer> {
    this.asked++
    return Promise.resolve({ values: this.answers.map(({ name, port }) => `${name}:${port}`) })
  }
}

test('the results of a resolver are limited and validated', async () => {
  const clock = new HeldClock()
  const resolver = new Scripted()
  const discovery = dnsDiscovery({ questions: [{ srv: SERVICE }], resolver }, { ...systemPorts, clock })
  resolver.answers = [
    ...Array.from({ length: 1000 }, (_, n) => ({ name: `pod-${n}`, port: 4100 })),
    { name: 'x y', port: 4100 },
    { name: 'z', port: 0 },
    { name: 'z', port: 99_999 },
    { name: 'dot.', port: 4100 },
  ].reverse()
  await discovery.start()
  await clock.settle()
  const found = discovery.candidates()
  assert.equal(found.length, 256)
  assert.ok(found.includes('dot:4100'))
  assert.ok(found.every((address) => /^[a-z0-9-]+:4100$/.test(address)))
  await discovery.close()
})

test('lookups are repeated at intervals, never in parallel, and not after close', async () => {
  const clock = new HeldClock()
  const resolver = new Scripted()
  const discovery = dnsDiscovery(
    { questions: [{ srv: SERVICE }], resolver, intervalMs: 1000 },
    { clock, entropy: { random: () => 0.5, id: () => 'x' } },
  )
  await discovery.start()
  await clock.advance(3500)
  assert.deepEqual([resolver.asked, discovery.candidates()], [4, []])
  resolver.answers = [{ name: 'a', port: 1 }]
  await clock.advance(3000)
  assert.deepEqual([resolver.asked, discovery.candidates()], [7, ['a:1']])
  resolver.answers = []
  await clock.advance(1000)
  assert.deepEqual(discovery.candidates(), [])
  await discovery.close()
  await clock.advance(10_000)
  assert.equal(resolver.asked, 8)
})

test('an invalid lookup is refused by name', () => {
  for (const questions of [
    [],
    [{ srv: '' }],
    [{ srv: 'a b' }],
    [{ host: 'x', port: 0 }],
    [{ host: 'x:1', port: 1 }],
    Array.from({ length: 17 }, () => ({ srv: 'x' })),
  ]) {
    assert.throws(() => dnsDiscovery({ questions }, systemPorts), { code: 'INVALID_OPTION' })
  }
  const servers = ['not an address']
  assert.throws(() => new SystemResolver(servers, systemPorts), {
    code: 'INVALID_OPTION',
    message: /expected addresses of DNS servers/,
  })
})

test('a list is not whole if an IP version gives addresses, and then fails', async (t) => {
  let queries = 0
  const resolver: DnsResolver = {
    resolve: async (_name, type) => {
      if (type === 'A' && ++queries > 3) throw new Error('timed out')
      return { values: [type === 'A' ? '10.0.0.1' : 'fd00::7'], ttlMs: 0 }
    },
    close: () => undefined,
  }
  const discovery = await looking(t, {
    questions: [{ host: HOST, port: 4100 }],
    resolver,
    intervalMs: 3_600_000,
  })
  await assert.rejects(discovery.lookUp!({ whole: true }), /timed out/)
})
