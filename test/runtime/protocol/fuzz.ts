// Malformed messages between a client and a node; endless run: `npm run fuzz -- --only requests,answers`.
//
// A real client makes one call of a real node in this process, over a pair of streams. One frame on the way is damaged, in its
// bytes or in one field. The call must resolve, or reject with an error of Concord or a MalformedError; the node must report no fault of its own,
// and must serve the next client. An uncaught error on either side ends the run.
//
// The client validates only the parts of an answer that it uses.

import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate as nextPass } from 'node:timers/promises'
import { inspect } from 'node:util'
import { MalformedError } from '../../../core/codec/bytes.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { openClient } from '../../../runtime/client/open-client.ts'
import { AbortError, ConcordError, open, type Store } from '../../../runtime/index.ts'
import { ClientFrameReader, KIND, type Message, readMessage } from '../../../runtime/protocol/frames.ts'
import { damagedBytes, damagedValue } from '../../support/damage.ts'
import { bytesOf } from '../../support/endpoint.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'

export type Direction = 'requests' | 'answers'

/** Passes of the event loop without a frame, after which a call counts as unanswered and its connection is cut. */
const SILENT_PASSES = 20

async function firstOf(stream: AsyncIterable<unknown>, count: number): Promise<void> {
  let left = count
  for await (const _ of stream) if (--left === 0) return
}

const CALLS: readonly ((db: Store) => Promise<unknown>)[] = [
  (db) => db.put('a', { list: [1, 2n] }, { ttl: 600, requestId: 'r1' }),
  (db) => db.put('a', 1, { guard: { key: 'k/1', createRevision: 1 } }),
  (db) => db.get('k/1', { consistency: 'strong', minRevision: 1 }),
  (db) => db.getEntry('k/1'),
  (db) => db.getMany(['k/1', 'none']),
  (db) => db.putMany([{ key: 'a', value: 1, ttl: 600 }]),
  (db) => db.deleteMany(['a', 'b']),
  (db) => db.delete('a'),
  (db) => db.touch('a', 600),
  (db) => db.ttl('a'),
  (db) => db.increment('n'),
  (db) => db.putIf('k/1', 1, { ifAbsent: true }),
  (db) => db.putIf('k/1', 1, { expected: 1 }),
  (db) => db.deleteIf('k/1', { condition: () => false }),
  (db) =>
    db.txn({
      compare: [{ key: 'b', revision: 0 }],
      success: [
        { op: 'get', key: 'k/1' },
        { op: 'put', key: 'a', value: 1 },
      ],
    }),
  (db) => db.txn(async (tx) => tx.put('t', (await tx.get('k/1')) === 1)),
  (db) => db.status(),
  (db) => db.cluster.members(),
  (db) => firstOf(db.entries({ prefix: 'k/' }), 300),
  (db) => firstOf(db.query({ prefix: 'k/', limit: 3 }), 3),
  (db) => firstOf(db.watch({ prefix: 'k/1', snapshot: true }), 1),
  (db) => db.count({ prefix: 'k/1' }),
  (db) => db.history({ key: 'k/1', limit: 2 }),
  (db) => db.indexes.drop({ name: '' }),
]

const endpointPlugin = definePlugin({
  name: 'endpoint',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ endpoint }) => endpoint,
})

/** One end of a connection, with those methods of a socket that clients and sessions use. */
function endOf(send: (chunk: Buffer) => void): Socket {
  const end = new Duplex({ read: () => undefined, write: (chunk: Buffer, _, done) => (send(chunk), done()) })
  const same = (): Duplex => end
  const methods = { ref: same, unref: same, setTimeout: same, setNoDelay: same, setKeepAlive: same }
  return Object.assign(end, methods, { destroySoon: () => end.destroy() }) as unknown as Socket
}

function framed(body: Uint8Array): Buffer {
  const frame = Buffer.concat([Buffer.alloc(4), body])
  frame.writeUInt32LE(body.length)
  return frame
}

function damagedFrame(body: Uint8Array, below: RandomInteger): Uint8Array {
  const message = readMessage(body)
  switch (below(8)) {
    case 0:
      return damagedBytes(framed(body), below)
    case 1:
    case 2:
      return framed(damagedBytes(body, below))
    case 3:
      return bytesOf({ ...message, kind: pick(below, Object.values(KIND)), id: below(3) })
    case 4:
      return bytesOf({
        ...message,
        values: message.values.slice(below(2)).map((value) => damagedValue(value, below)),
      })
    default:
      return bytesOf({ ...message, head: damagedValue(message.head, below) })
  }
}

/** A connection on which one frame in one direction may be damaged. */
class Wire {
  readonly client = endOf(this.#forward('requests', () => this.node))
  readonly node = endOf(this.#forward('answers', () => this.client))
  /** As the node has sent them. */
  readonly answers: Message[] = []
  damaged: Uint8Array | undefined
  frames = 0
  readonly #direction: Direction | undefined
  readonly #below: RandomInteger
  #framesBefore: number

  constructor(direction: Direction | undefined, below: RandomInteger) {
    this.#direction = direction
    this.#below = below
    // The first is the hello.
    this.#framesBefore = pick(below, [0, 1, 1, 1, 1, 2])
  }

  #forward(direction: Direction, to: () => Socket): (chunk: Buffer) => void {
    const reader = new ClientFrameReader(2 ** 30)
    return (chunk) => {
      reader.push(Buffer.from(chunk))
      for (let body = reader.next(); body !== undefined; body = reader.next()) {
        this.frames++
        if (direction === 'answers') this.answers.push(readMessage(body))
        const isDamaged = direction === this.#direction && this.#framesBefore-- === 0
        const frame = isDamaged ? (this.damaged = damagedFrame(body, this.#below)) : framed(body)
        queueMicrotask(() => to().push(frame))
      }
    }
  }

  cut(): void {
    this.client.destroy()
    this.node.destroy()
  }
}

/** Resolves with the error of the call, if it has one. */
async function callOver(wire: Wire, call: (db: Store) => Promise<unknown>): Promise<unknown> {
  const sockets = [wire.client]
  const dial = async (): Promise<Socket> =>
    sockets.pop() ?? Promise.reject(new ConcordError('CANNOT_CONNECT', 'cut', { retryable: false }))
  const dialer = { alternatives: 1, endsInSilence: false, dial, moveOn: () => undefined }
  const parts = { dialer, readDialers: [], token: undefined, timeoutMs: 60_000 }
  const opening = openClient(parts as never)
  const state = { isOver: false }
  const outcome = opening
    .then(call)
    .then(
      () => undefined,
      (error: unknown) => error,
    )
    .finally(() => (state.isOver = true))
  for (let silent = 0; !state.isOver && (silent < SILENT_PASSES || wire.damaged === undefined);) {
    const { frames } = wire
    await nextPass()
    silent = wire.frames === frames ? silent + 1 : 0
  }
  wire.cut()
  await opening.then(
    (client) => client.close(),
    () => undefined,
  )
  return outcome
}

/** Fuzzes until `more` returns false. A failure contains the seed of its case. */
export async function fuzz(
  direction: Direction,
  firstSeed: number,
  more: (cases: number) => boolean,
): Promise<{ cases: number; failed: number }> {
  const plugins = { endpoint: true, query: true, 'event-stream': true }
  const node = await open({
    storage: 'memory',
    log: { level: 'silent' },
    use: [endpointPlugin],
    plugins,
  })
  try {
    await node.putMany(Array.from({ length: 300 }, (_, at) => ({ key: `k/${at}`, value: at })))
    const connected = (wire: Wire): Wire => (node.plugin(endpointPlugin).accept(wire.node), wire)
    const counts = { cases: 0, failed: 0 }
    for (; more(counts.cases); counts.cases++) {
      const seed = firstSeed + counts.cases
      const below = seededIntegers(seed)
      const wire = connected(new Wire(direction, below))
      const error = await callOver(wire, pick(below, CALLS))
      if (error !== undefined) counts.failed++
      const faults = wire.answers.filter(({ kind, head }) => kind === KIND.failure && isFault(head))
      if (faults.length === 0 && (error === undefined || isTyped(error))) continue
      const frame = Buffer.from(wire.damaged ?? [])
        .toString('hex')
        .slice(0, 2000)
      throw new Error(`seed ${seed}: ${frame}: ${inspect(faults, { depth: 3 })}`, { cause: error })
    }
    const healthy = connected(new Wire(undefined, seededIntegers(0)))
    assert.equal(await callOver(healthy, (db) => db.put('healthy', true)), undefined)
    return counts
  } finally {
    await node.close()
  }
}

const isTyped = (error: unknown): boolean =>
  error instanceof AbortError || error instanceof MalformedError || ConcordError.is(error)

/** A request that the protocol does not allow is answered with `INTERNAL`, too, and says so. */
function isFault(head: unknown): boolean {
  const { code, message } = head as { readonly code: string; readonly message: string }
  return (code === 'INTERNAL' || code === 'PLUGIN_FAILED') && !message.startsWith('malformed bytes')
}
