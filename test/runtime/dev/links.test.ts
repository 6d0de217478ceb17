/** A link between two sockets, and each fault that it can have. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, type Socket, connect, createServer } from 'node:net'
import { PassThrough } from 'node:stream'
import { type TestContext, describe, test } from 'node:test'
import { type SlowLink, openSlowLink } from '../../support/slow-link.ts'
import { Lane, Pipe } from '../../../runtime/dev/pipe.ts'
import type { Clock } from '../../../engine/ports.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { ManualClock } from '../../support/clock.ts'

/** One end of a connection, and everything that it has received. */
class End {
  readonly socket: Socket
  heard = ''
  hasEnded = false
  failure: string | undefined

  constructor(socket: Socket) {
    this.socket = socket
    socket.setEncoding('latin1')
    socket.on('data', (text: string) => (this.heard += text))
    socket.on('end', () => (this.hasEnded = true))
    socket.on('error', ({ code }: NodeJS.ErrnoException) => (this.failure = code))
  }
}

/** A server that keeps what has come to it, with a link to it. */
interface Street {
  readonly link: SlowLink
  readonly guests: readonly End[]
  dial(): End
  /** Both ends of a new connection. */
  meet(): Promise<readonly [near: End, far: End]>
}

async function street(t: TestContext, clock: Clock = systemPorts.clock): Promise<Street> {
  const { address, guests } = await house(t)
  const link = await openSlowLink(address, { ...systemPorts, clock })
  atEnd(t, () => link.close())
  const dial = (): End => {
    const socket = connect({ host: '127.0.0.1', port: portOf(link.address), allowHalfOpen: true })
    atEnd(t, async () => socket.destroy())
    return new End(socket)
  }
  const meet: Street['meet'] = async () => {
    const before = guests.length
    const near = dial()
    await until('the connection arrives', () => guests.length > before)
    return [near, guests[before]!]
  }
  return { link, guests, dial, meet }
}

async function house(t: TestContext): Promise<{ readonly address: string; readonly guests: End[] }> {
  const guests: End[] = []
  const server = createServer({ allowHalfOpen: true }, (socket) => guests.push(new End(socket)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  atEnd(t, async () => {
    for (const { socket } of guests) socket.destroy()
    server.close()
  })
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, guests }
}

/** Waits until the link has done what it does by itself. */
async function turns(): Promise<void> {
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
}

const portOf = (address: string): number => Number(address.split(':')[1])

describe('a link', () => {
  test('forwards the data and the end of both directions, and counts bytes', async (t) => {
    const { link, meet } = await street(t)
    const [near, far] = await meet()
    near.socket.end('a question')
    await until('the far end has ended', () => far.hasEnded)
    assert.equal(far.heard, 'a question')
    far.socket.end('answered')
    await until('the near end has ended', () => near.hasEnded)
    assert.equal(near.heard, 'answered')
    assert.deepEqual(link.passed, { forward: 10, backward: 8 })
    await until('the link has no connections', () => link.connections === 0)
  })

  test('that is cut resets its connections and refuses new ones; opened again, it has the same address', async (t) => {
    const { link, dial, meet } = await street(t)
    const { address } = link
    const [near, far] = await meet()
    link.cut()
    await until('both ends have failed', () => near.failure !== undefined && far.failure !== undefined)
    assert.deepEqual([near.failure, far.failure], ['ECONNRESET', 'ECONNRESET'])
    const refused = dial()
    await until('the connection is refused', () => refused.failure !== undefined)
    assert.equal(refused.failure, 'ECONNREFUSED')
    await link.open()
    assert.equal(link.address, address)
    const [again, there] = await meet()
    again.socket.write('hello')
    await until('the bytes arrive', () => there.heard === 'hello')
  })

  test('that is silent holds data back and forwards no new connection', async (t) => {
    const { link, guests, dial, meet } = await street(t)
    const [near, far] = await meet()
    const [leaving, left] = await meet()
    await link.silence()
    near.socket.write('one ')
    far.socket.write('two')
    leaving.socket.resetAndDestroy()
    const buried = dial()
    await once(buried.socket, 'connect')
    buried.socket.write('is anybody there')
    await until('the link has three connections', () => link.connections === 3)
    await turns()
    assert.deepEqual([near.heard, far.heard, guests.length, buried.failure], ['', '', 2, undefined])
    assert.equal(left.failure ?? left.hasEnded, false)
    near.socket.write('three')
    await link.open()
    await until('the bytes arrive', () => near.heard === 'two' && far.heard === 'one three')
    await until('the connection is reset', () => left.failure === 'ECONNRESET')
    await until('the connection is reset', () => buried.failure === 'ECONNRESET')
    await meet()
  })

  test('can be silent in one direction only', async (t) => {
    const { link, meet } = await street(t)
    const [near, far] = await meet()
    await link.silence('forward')
    near.socket.write('unheard')
    far.socket.write('heard')
    await until('the bytes arrive', () => near.heard === 'heard')
    assert.equal(far.heard, '')
    assert.deepEqual(link.passed, { forward: 0, backward: 5 })
    await link.open()
    await until('the bytes arrive', () => far.heard === 'unheard')
  })

  test('with a delay forwards each byte that much later', async (t) => {
    const clock = new ManualClock()
    const { link, meet } = await street(t, clock)
    const [near, far] = await meet()
    link.delay(100)
    near.socket.write('a')
    await until('the bytes are delayed', () => clock.pending === 1)
    clock.tick(99)
    far.socket.write('b')
    await until('the bytes are delayed', () => clock.pending === 2)
    assert.deepEqual(link.passed, { forward: 0, backward: 0 })
    clock.tick(1)
    assert.deepEqual(link.passed, { forward: 1, backward: 0 })
    clock.tick(99)
    assert.deepEqual(link.passed, { forward: 1, backward: 1 })
    await until('the bytes arrive', () => far.heard === 'a' && near.heard === 'b')
    near.socket.write('c')
    await until('the bytes are delayed', () => clock.pending === 1)
    near.socket.end()
    await link.silence()
    clock.tick(1000)
    assert.deepEqual(link.passed, { forward: 1, backward: 1 })
    await link.open()
    await until('the bytes and the end arrive', () => far.heard === 'ac' && far.hasEnded)
  })

  test('forwards delayed data, and then the end, of a sender that has already closed', async (t) => {
    const clock = new ManualClock()
    const { link, meet } = await street(t, clock)
    const [near, far] = await meet()
    near.socket.end()
    await until('the far end has ended', () => far.hasEnded)
    link.delay(100)
    far.socket.end('last words')
    await once(far.socket, 'close')
    await until('the bytes are delayed', () => clock.pending === 1)
    await turns()
    await until('the bytes and the end arrive', () => {
      // An end that reaches the link only now is delayed by itself.
      clock.tick(100)
      return near.heard === 'last words' && near.hasEnded
    })
    assert.equal(near.failure, undefined)
  })

  test('that is throttled forwards a fixed number of bytes per second for all connections together', async (t) => {
    const clock = new ManualClock()
    const { link, meet } = await street(t, clock)
    const pairs = [await meet(), await meet()]
    link.throttle(1000)
    for (const [near] of pairs) near.socket.write('x'.repeat(2000))
    await until('the bytes are delayed', () => clock.pending === 2)
    clock.tick(950)
    assert.equal(link.passed.forward, 1000)
    await until('the bytes arrive', () => pairs.reduce((sum, [, far]) => sum + far.heard.length, 0) === 1000)
    assert.ok(
      pairs.every(([, far]) => far.heard.length >= 400),
      'one of two has what both should share',
    )
    link.throttle(Infinity)
    await until('the bytes arrive', () => pairs.every(([, far]) => far.heard.length === 2000))
  })

  test('refuses connections without a target, and forwards them to the next one that is set', async (t) => {
    const { link, dial, meet } = await street(t)
    const [near] = await meet()
    await link.leadTo(undefined)
    await until('the connection is reset', () => near.failure === 'ECONNRESET')
    const refused = dial()
    await until('the connection is refused', () => refused.failure === 'ECONNREFUSED')
    const other = await house(t)
    await link.leadTo(other.address)
    dial().socket.write('hello')
    await until('the bytes arrive', () => other.guests[0]?.heard === 'hello')
  })

  test('resets a connection when its target refuses it', async (t) => {
    const { link, dial } = await street(t)
    const gone = await openSlowLink(undefined, systemPorts)
    await gone.close()
    await link.leadTo(gone.address)
    const near = dial()
    await until('the connection is reset', () => near.failure === 'ECONNRESET')
    await until('the link has no connections', () => link.connections === 0)
  })

  test('reads no more than its limit while its target does not read', async () => {
    const source = new PassThrough()
    const target = new PassThrough({ highWaterMark: 1 })
    const pipe = new Pipe(source as never, target as never, new Lane())
    const piece = Buffer.alloc(64 * 1024)
    let given = 0
    while (!source.isPaused() && given < 1000) {
      source.write(piece)
      given++
      await new Promise(setImmediate)
    }
    // What the target has taken before it was full, and a mebibyte.
    assert.ok(given >= 16 && given < 24, `${given} pieces were read`)
    let arrived = 0
    target.on('data', (bytes: Buffer) => (arrived += bytes.length))
    source.end()
    await until('the pipe is done', () => pipe.isDone && target.readableEnded)
    assert.equal(arrived, given * piece.length)
  })
})
