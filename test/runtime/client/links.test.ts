// Which connection a client of several nodes uses, and until when, with a test clock.

import assert from 'node:assert/strict'
import { type TestContext, describe, test } from 'node:test'
import type { ClientRequest, Reply } from '../../../runtime/client/request.ts'
import { type Dialer, EndpointClient } from '../../../runtime/client/client.ts'
import { sendWithFailover } from '../../../runtime/client/failover.ts'
import { KIND, type Message } from '../../../runtime/protocol/frames.ts'
import type { RequestHead } from '../../../runtime/protocol/messages.ts'
import { SILENCE_MS, Keepalive } from '../../../runtime/client/keepalive.ts'
import { dialPath } from '../../../runtime/system/local-socket.ts'
import type { ConcordError } from '../../../core/errors.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { HeldClock } from '../../support/clock.ts'
import { rejection } from '../../support/outcome.ts'
import { fakeNode, socketOf } from '../../support/endpoint.ts'

/** Only reports that the connection is lost. */
const silent = { ask: () => undefined, unsentBytes: () => 0, suspended: () => undefined }

/** A node that responds with its own name, unless it is mute. */
class Node {
  readonly name: string
  readonly asked: string[] = []
  isMute = false
  /** A method to which it does not respond. */
  isSilentTo = ''
  /** The number of connections so far. */
  greeted = 0
  path = ''
  /** Closes the latest connection. */
  end = (): void => {}

  constructor(name: string) {
    this.name = name
  }

  async listen(t: TestContext, clusterId?: string): Promise<this> {
    const answer = (
      { kind, id, head }: Message,
      end: () => void,
      say: (message: Partial<Message>) => void,
    ) => {
      this.end = end
      if (kind !== KIND.request) return
      const { method } = head as RequestHead
      this.asked.push(method)
      if (!this.isMute && method !== this.isSilentTo)
        say({ kind: KIND.answer, id, head: this.#answerTo(method) })
    }
    this.path = await socketOf(await fakeNode(t, answer, async () => void this.greeted++, { clusterId }))
    return this
  }

  #answerTo(method: string): unknown {
    return method === 'entries' || method === 'next' ? { records: [], iterator: 7 } : this.name
  }
}

/** Like HTTP, on sockets: in the order of the nodes, beginning with the one that responded last. */
function dialerTo(nodes: readonly Node[], endsInSilence = true): Dialer {
  let first = 0
  const moveOn = (): void => {
    first = (first + 1) % nodes.length
  }
  const dial = () => dialPath(nodes[first]!.path)
  return { alternatives: nodes.length, endsInSilence, moveOn, dial }
}

interface Several {
  readonly clock: HeldClock
  readonly client: EndpointClient
  ask(more?: Partial<ClientRequest>): Promise<Reply>
}

function clientOf(t: TestContext, ...nodes: readonly Node[]): Several {
  return clientBy(t, dialerTo(nodes))
}

function clientBy(t: TestContext, dialer: Dialer): Several {
  const clock = new HeldClock()
  const client = new EndpointClient(dialer, { clock, entropy: { random: () => 0.5 } })
  atEnd(t, () => client.close())
  const ask: Several['ask'] = (more) =>
    sendWithFailover(client, {
      head: { method: 'get' },
      values: [],
      isWrite: false,
      deadlineMs: clock.nowMs + 60_000,
      ...more,
    })
  return { clock, client, ask }
}

/** Makes a call, and advances the clock by a millisecond without a response. */
async function tooLate({ clock, ask }: Several, node: Node): Promise<void> {
  const before = node.asked.length
  const late = rejection(ask({ deadlineMs: clock.nowMs + 1 }))
  await until('the request arrives', () => node.asked.length > before)
  await clock.advance(1)
  assert.equal((await late).code, 'TIMEOUT')
}

const named = async (told: Promise<Reply>): Promise<unknown> => (await told).head

describe('a connection without data from the node', () => {
  test('H78: is closed, with the correct outcome for pending calls, and the next call is made at another node', async (t) => {
    const [a, b] = [await new Node('a').listen(t), await new Node('b').listen(t)]
    const several = clientOf(t, a, b)
    const { clock, ask } = several
    assert.equal(await named(ask()), 'a')
    a.isMute = true
    const write = rejection(ask({ head: { method: 'put' }, isWrite: true }))
    const read = ask({ head: { method: 'getEntry' } })
    await until('the request arrives', () => a.asked.includes('getEntry'))
    await tooLate(several, a)
    await clock.advance(SILENCE_MS)
    const lost = (await write) as ConcordError
    assert.deepEqual([lost.code, lost.outcome], ['CONNECTION_LOST', 'unknown'])
    assert.match(
      lost.cause instanceof Error ? lost.cause.message : '',
      /no data has arrived from the node for 3000 ms/,
    )
    assert.equal(await named(read), 'b', 'a read goes on')
    assert.equal(await named(ask()), 'b')
    assert.ok(!b.asked.includes('put'), 'a write does not')
  })

  test('is kept if the node then responds to a ping, because a deadline of a millisecond proves nothing', async (t) => {
    const [a, b] = [await new Node('a').listen(t), await new Node('b').listen(t)]
    const several = clientOf(t, a, b)
    const { clock, ask } = several
    assert.equal(await named(ask()), 'a')
    a.isMute = true
    await tooLate(several, a)
    a.isMute = false
    await until('the request arrives', () => a.asked.includes('close'))
    // The next response arrives after that to the ping.
    assert.equal(await named(ask()), 'a')
    await clock.advance(10 * SILENCE_MS)
    assert.equal(await named(ask()), 'a')
    assert.deepEqual(b.asked, [])
  })

  test('is also closed with a single endpoint, whose name may stand for several nodes', async (t) => {
    const a = await new Node('a').listen(t)
    const several = clientOf(t, a)
    const { clock, ask } = several
    assert.equal(await named(ask()), 'a')
    a.isMute = true
    const write = rejection(ask({ head: { method: 'put' }, isWrite: true }))
    await tooLate(several, a)
    await clock.advance(SILENCE_MS)
    assert.equal((await write).code, 'CONNECTION_LOST')
    a.isMute = false
    const before = a.greeted
    assert.equal(await named(ask()), 'a')
    assert.equal(a.greeted, before + 1, 'on a connection of its own')
  })

  test('is not closed on the socket of a node, because a paused node has no alternative there', async (t) => {
    const a = await new Node('a').listen(t)
    const several = clientBy(t, dialerTo([a], false))
    const { clock, ask } = several
    assert.equal(await named(ask()), 'a')
    a.isMute = true
    await tooLate(several, a)
    await clock.advance(10 * SILENCE_MS)
    a.isMute = false
    assert.equal(await named(ask()), 'a')
    assert.ok(!a.asked.includes('close'), 'nor is it asked')
  })

  test('is checked again if this process was itself paused', async () => {
    const clock = new HeldClock()
    let losses = 0
    const silence = new Keepalive({ ...silent, clock, lost: () => losses++ })
    silence.suspect(clock.nowMs)
    clock.nowMs += 60_000
    await clock.advance(0)
    // Timers run first, and the received data is read after them.
    silence.received()
    await clock.advance(10 * SILENCE_MS)
    assert.equal(losses, 0)
    silence.suspect(clock.nowMs)
    await clock.advance(SILENCE_MS)
    assert.equal(losses, 1)
  })

  test('has more time the more data this side still has to send', async () => {
    const clock = new HeldClock()
    let losses = 0
    const unsentBytes = (): number => 16 * 1024 * 1024
    const silence = new Keepalive({ ...silent, clock, unsentBytes, lost: () => losses++ })
    silence.suspect(clock.nowMs)
    await clock.advance(16_000)
    assert.equal(losses, 0)
    await clock.advance(SILENCE_MS + 1000)
    assert.equal(losses, 1)
  })
})

describe('a connection on which a stream is read', () => {
  const endless = { deadlineMs: Infinity }

  test('is checked when it is quiet, and closed when the node does not respond', async (t) => {
    const [a, b] = [await new Node('a').listen(t), await new Node('b').listen(t)]
    const several = clientOf(t, a, b)
    const { clock, ask } = several
    assert.equal(await named(ask()), 'a')
    a.isSilentTo = 'next'
    const record = ask({ ...endless, head: { method: 'next' } })
    await until('the request arrives', () => a.asked.includes('next'))
    for (let question = 1; question <= 3; question++) {
      await clock.advance(7000)
      await until(
        'the iterator is closed',
        () => a.asked.filter((method) => method === 'close').length === question,
      )
      // The next response arrives after that to the ping.
      assert.equal(await named(ask()), 'a', 'a quiet stream is no dead one')
    }
    a.isMute = true
    await clock.advance(10_000)
    assert.deepEqual(await named(record), { records: [], iterator: 7 })
    assert.deepEqual(b.asked, ['next'])
  })

  test('is left at once after the machine was suspended: streams continue at another node, but a write does not', async (t) => {
    const [a, b] = [await new Node('a').listen(t), await new Node('b').listen(t)]
    const several = clientOf(t, a, b)
    const { clock, ask } = several
    assert.equal(await named(ask()), 'a')
    a.isMute = true
    const record = ask({ ...endless, head: { method: 'next' } })
    const write = ask({ head: { method: 'put' }, isWrite: true })
    await until('the request arrives', () => a.asked.includes('put'))
    clock.wallOffsetMs += 3_600_000
    await clock.advance(1000)
    assert.deepEqual(await named(record), { records: [], iterator: 7 })
    assert.deepEqual(b.asked, ['next'])
    const lost = rejection(write)
    a.end()
    assert.equal(((await lost) as ConcordError).outcome, 'unknown')
  })

  test('sets no timer that keeps the process alive, and none at all after the stream has ended', async (t) => {
    const a = await new Node('a').listen(t)
    const { clock, client, ask } = clientOf(t, a)
    a.isSilentTo = 'next'
    const record = rejection(ask({ ...endless, head: { method: 'next' } }))
    await until('the request arrives', () => a.asked.includes('next'))
    assert.equal(clock.keepsAlive, false)
    await client.close()
    await record
    assert.equal(clock.pending, 0)
  })
})

describe('a connection that is left', () => {
  const page = (several: Several, told: Reply): Promise<Reply> =>
    told.from.send({
      head: { method: 'next', iterator: 7 },
      values: [],
      isWrite: false,
      deadlineMs: several.clock.nowMs + 60_000,
    })

  test('still delivers the pages of its iterators, while new calls use another node', async (t) => {
    const [a, b] = [await new Node('a').listen(t), await new Node('b').listen(t)]
    const several = clientOf(t, a, b)
    const { client, ask } = several
    const first = await ask({ head: { method: 'entries' } })
    client.leave(first.from)
    assert.equal(await named(ask()), 'b')
    const second = await page(several, first)
    assert.equal(second.from, first.from)
    await second.from.send({
      head: { method: 'close', iterator: 7 },
      values: [],
      isWrite: false,
      deadlineMs: several.clock.nowMs + 60_000,
    })
    assert.deepEqual(a.asked, ['entries', 'next', 'close'])
    assert.equal((await rejection(page(several, first))).code, 'CONNECTION_LOST', 'and then it ends')
  })

  test('stays open for an iterator that is read slowly', async (t) => {
    const [a, b] = [await new Node('a').listen(t), await new Node('b').listen(t)]
    const several = clientOf(t, a, b)
    const { clock, client, ask } = several
    const first = await ask({ head: { method: 'entries' } })
    client.leave(first.from)
    await clock.advance(600_000)
    assert.equal((await page(several, first)).from, first.from)
  })
})

describe('H61: a client stays with the cluster to which it connected first', () => {
  test('and skips an endpoint of another one', async (t) => {
    const a = await new Node('a').listen(t, 'one')
    const b = await new Node('b').listen(t, 'another')
    const c = await new Node('c').listen(t, 'one')
    const { ask } = clientOf(t, a, b, c)
    assert.equal(await named(ask()), 'a')
    a.end()
    assert.equal(await named(ask()), 'c')
    assert.deepEqual(b.asked, [])
  })

  test('or fails with both cluster ids', async (t) => {
    const a = await new Node('a').listen(t, 'one')
    const b = await new Node('b').listen(t, 'another')
    const { clock, ask } = clientOf(t, a, b)
    assert.equal(await named(ask()), 'a')
    a.end()
    a.path = b.path
    const refused = rejection(ask({ deadlineMs: clock.nowMs + 500 }))
    let isOver = false
    void refused.then(() => (isOver = true))
    for (let turn = 0; turn < 1000 && !isOver; turn++) await clock.advance(10)
    const { code, message, details } = (await refused) as ConcordError
    assert.equal(code, 'CANNOT_CONNECT')
    assert.match(message, /cluster another, and this client to one/)
    assert.deepEqual(details, { found: 'another', expected: 'one' })
    assert.deepEqual(b.asked, [])
  })

  test('and a node that has not been founded yet does not count as another one', async (t) => {
    const a = await new Node('a').listen(t)
    const b = await new Node('b').listen(t, 'one')
    const { ask } = clientOf(t, a, b)
    assert.equal(await named(ask()), 'a')
    a.end()
    assert.equal(await named(ask()), 'b')
  })
})
