// Eventual reads of a client with several endpoints. Each scripted node answers a read with its own name.

import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Published } from '../../../core/telemetry.ts'
import { ConcordError, type ConnectOptions, type Remote, connect } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { type NodeProgress, type RequestHead, failureOf } from '../../../runtime/protocol/messages.ts'
import { readEndpointFile } from '../../../runtime/protocol/socket-path.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { rejection } from '../../support/outcome.ts'
import { RawClient, fakeNode } from '../../support/endpoint.ts'

const EVENTUAL = { consistency: 'eventual' } as const

interface Script {
  clusterId?: string | undefined
  revision?: number
  contactMs?: number
  /** An error is the answer to every read. */
  mode?: 'silent' | 'broken' | ConcordError | undefined
  /** Reads that it has left unanswered. */
  unanswered?: number
  /** If set, it collects the answers to reads, for the test to send. */
  held?: (() => void)[]
}

async function clientOf(
  t: TestContext,
  scripts: Record<string, Script>,
  options?: ConnectOptions,
): Promise<Remote> {
  const dirs = Object.entries(scripts).map(([name, script]) =>
    fakeNode(
      t,
      ({ kind, id, head }, end, say) => {
        if (kind !== KIND.request) return
        const { method, options: given } = head as RequestHead
        const { mode, revision = 0, contactMs = 0 } = script
        const answer = (said: unknown, values: unknown[] = []): void =>
          say({ kind: KIND.answer, id, head: said, values })
        const fail = (error: Error): void => say({ kind: KIND.failure, id, head: failureOf(error) })
        if (mode === 'broken') end()
        else if (mode === 'silent' || Number(given?.['minRevision']) > revision)
          script.unanswered = (script.unanswered ?? 0) + (method === 'get' ? 1 : 0)
        else if (method === 'progress') answer({ revision, contactMs })
        else if (method === 'put') answer({ revision })
        else if (method === 'delete') answer({ deleted: false, revision })
        else if (mode instanceof Error) fail(mode)
        else if (script.held !== undefined) script.held.push(() => answer(0, [name]))
        else answer(0, [name])
      },
      undefined,
      { clusterId: 'clusterId' in script ? script.clusterId : 'ours' },
    ),
  )
  const remote = await connect(await Promise.all(dirs), options)
  atEnd(t, () => remote.close())
  return remote
}

/** The nodes that answer six reads, one after another. */
async function readers(db: Remote, options: object = EVENTUAL): Promise<string> {
  let names = ''
  for (let i = 0; i < 6; i++) names += await db.get<string>('k', options)
  return names
}

test('only eventual reads go to all nodes in turn, unless that is turned off', async (t) => {
  stopSystemClock(t)
  const db = await clientOf(t, { a: {}, b: {}, c: {} })
  assert.equal(await readers(db), 'abcabc')
  assert.equal(await readers(db, {}), 'aaaaaa')
  assert.equal(await readers(await clientOf(t, { a: {}, b: {} }, { spreadReads: false })), 'aaaaaa')
  const { message } = await rejection(connect(['./a'], { spreadReads: 'no' as never }))
  assert.match(message, /spreadReads.*expected a boolean/)
})

test('nodes of another cluster, of none, and without a leader are left out', async (t) => {
  const clock = stopSystemClock(t)
  const c = { contactMs: 2001 }
  const db = await clientOf(t, { a: {}, b: { clusterId: 'other' }, c, d: { clusterId: undefined }, e: {} })
  assert.equal(await readers(db), 'aeaeae')
  c.contactMs = 0
  await clock.advance(1000)
  await until('the node is used again', async () => (await readers(db)).includes('c'))
  assert.doesNotMatch(await readers(db), /[bd]/)
})

test('a node that breaks or falls silent fails no read, even the main one', async (t) => {
  const clock = stopSystemClock(t)
  const [a, b]: [Script, Script] = [{}, {}]
  const db = await clientOf(t, { a, b, c: {} })
  assert.equal(await readers(db), 'abcabc')
  a.mode = 'silent'
  b.mode = 'broken'
  const reading = readers(db)
  await until('a read waits', () => a.unanswered)
  await clock.advance(500)
  assert.equal(await reading, 'cccccc')
  assert.equal(a.unanswered, 1)
})

test('a read succeeds if all nodes need most of its time', async (t) => {
  const clock = stopSystemClock(t)
  const held: (() => void)[] = []
  const db = await clientOf(t, { a: { held }, b: { held } })
  const reading = db.get('k', { ...EVENTUAL, timeoutMs: 300 })
  for (const asked of [1, 2, 3]) {
    await until('the next node is asked', () => held.length === asked)
    await clock.advance(asked === 1 ? 100 : 70)
  }
  held[0]!()
  assert.equal(await reading, 'a')
})

test('reads are answered even if no node has a leader', async (t) => {
  stopSystemClock(t)
  assert.equal(
    await readers(await clientOf(t, { a: { contactMs: Infinity }, b: { contactMs: 9000 } })),
    'aaaaaa',
  )
})

for (const write of ['put', 'delete'] as const) {
  test(`a node that lacks the revision of the client's ${write} does not answer`, async (t) => {
    const clock = stopSystemClock(t)
    const b: Script = { revision: 6 }
    const db = await clientOf(t, { a: { revision: 7 }, b, c: { revision: 7 } })
    await (write === 'put' ? db.put('k', 1) : db.delete('k'))
    const reading = readers(db)
    await until('a read waits', () => b.unanswered)
    await clock.advance(500)
    assert.equal(await reading, 'acacac')
  })
}

test('only the main node can refuse a read', async (t) => {
  stopSystemClock(t)
  const a: Script = {}
  const db = await clientOf(t, { a, b: { mode: new ConcordError('UNAUTHORIZED', 'an unknown token') } })
  assert.equal(await readers(db), 'aaaaaa')
  a.mode = new ConcordError('FORBIDDEN', 'not this key')
  assert.equal((await rejection(db.get('k', EVENTUAL))).code, 'FORBIDDEN')
})

test('a real cluster serves them over HTTP and sockets, with own writes, and after a node stops', async (t) => {
  const { dir, startAll } = await localCluster(t, ['n1', 'n2', 'n3'], { plugins: { http: { port: 0 } } })
  const nodes = await startAll()
  const served = new Set<string>()
  const note = (event: unknown): void => {
    const { operation, node } = event as Published<'call.finished'>
    if (operation === 'get') served.add(node)
  }
  subscribe('concord.call.finished', note)
  t.after(() => unsubscribe('concord.call.finished', note))
  const db = await connect([nodes[0]!.plugin('http').url!, nodes[1]!.plugin('http').url!, join(dir, 'n3')])
  atEnd(t, () => db.close())
  let count = 0
  await until('every node has served a read', async () => {
    await db.put('k', ++count, { requestId: `put-${count}` })
    assert.equal(await db.get('k', { ...EVENTUAL }), count)
    return served.size === 3
  })
  await nodes[1]!.close()
  assert.equal(await readers(db, { ...EVENTUAL }), String(count).repeat(6))

  const raw = new RawClient(t, (await readEndpointFile(join(dir, 'n1')))!.path)
  await raw.sendHello()
  raw.send({ id: 1, head: { method: 'progress' } })
  const { head } = await raw.message(({ id }) => id === 1)
  assert.ok((head as NodeProgress).revision >= count && (head as NodeProgress).contactMs >= 0)
})
