/**
 * Members known by DNS names, while DNS fails or returns old addresses; and what a cluster logs without a
 * quorum.
 */
import assert from 'node:assert/strict'
import dns from 'node:dns'
import { test } from 'node:test'
import { pino } from 'pino'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'

type Answer = string | { readonly code: string }
type Callback = (error: Error | null, address?: unknown, family?: number) => void

const failed = (code: string): Answer => ({ code })
const hostOf = (name: string): string => `127.0.0.${name.slice(1)}`

test(
  'a cluster is founded, and a member found again, while DNS fails, does not respond or returns old addresses',
  { skip: process.platform !== 'linux' && 'only Linux has all of 127.0.0.0/8' },
  async (t) => {
    /** The next results for each name; the last one is repeated. */
    const answers = new Map<string, Answer[]>()
    const asked = new Map<string, number>()
    const { lookup } = dns
    const answer = (host: string, options: dns.LookupOptions, callback: Callback): void => {
      const left = answers.get(host)
      if (left === undefined) return lookup(host, options, callback as never)
      asked.set(host, (asked.get(host) ?? 0) + 1)
      const next = left.length > 1 ? left.shift()! : left[0]!
      setImmediate(() => {
        if (typeof next === 'object')
          callback(Object.assign(new Error(`${next.code} ${host}`), { code: next.code }))
        else if (options.all === true) callback(null, [{ address: next, family: 4 }])
        else callback(null, next, 4)
      })
    }
    t.mock.method(dns, 'lookup', answer as never)

    const names = ['n1', 'n2', 'n3']
    const all = await localCluster(t, names)
    const port = all.members['n1']!.split(':')[1]!
    const members = Object.fromEntries(names.map((name) => [name, `${name}.test:${port}`]))
    const gone = '127.0.0.8'
    for (const name of names) {
      answers.set(`${name}.test`, [
        ...Array<Answer>(4).fill(failed('ENOTFOUND')),
        ...Array<Answer>(4).fill(failed('EAI_AGAIN')),
        ...Array<Answer>(4).fill(gone),
        hostOf(name),
      ])
    }
    const start = (name: string, host = hostOf(name)) =>
      all.start(name, { cluster: { members, listen: `${host}:${port}` } })
    const nodes = await Promise.all(names.map((name) => start(name)))
    await Promise.all(nodes.map((node) => node.ready()))
    for (const name of names)
      assert.ok(asked.get(`${name}.test`)! > 12, `${name} is looked up at each attempt`)
    await nodes[0]!.put('a', 1)

    const [first, second, third] = nodes
    await third!.close()
    answers.set('n3.test', [...Array<Answer>(3).fill(hostOf('n3')), '127.0.0.9'])
    const again = await start('n3', '127.0.0.9')
    await again.ready()
    assert.equal(await again.get('a'), 1)
    await second!.close()
    await first!.put('a', 2)
  },
)

test('a node without a quorum logs few lines, however long that lasts and however many calls it gets', async (t) => {
  const lines: string[] = []
  const logger = pino({ level: 'info' }, { write: (line: string) => void lines.push(line) })
  const cluster = await testCluster({ nodes: 3, config: { log: { logger } } })
  t.after(() => cluster.close())
  const [left, ...others] = cluster.nodes
  for (const { name } of others) cluster.crash(name)
  lines.length = 0
  // Until then it forwards writes to the leader that it knew.
  await cluster.advance(10_000)
  for (let minute = 0; minute < 2; minute++) {
    for (let call = 0; call < 50; call++)
      await assert.rejects(left!.db.put('a', 1, { timeoutMs: 10 }), { code: 'NO_LEADER' })
    await cluster.advance(60_000)
  }
  // A thousand in an hour.
  assert.ok(lines.length < 33, `${lines.length} lines:\n${lines.slice(0, 20).join('')}`)
})
