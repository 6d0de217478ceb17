/** Calls from a follower to the leader: their order, and how long the follower waits for a response. */
import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import { test } from 'node:test'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import { Forwarding } from '../../../core/raft-node/forward.ts'
import { noPeers } from '../../../core/node/network.ts'
import { decodeCall } from '../../../core/raft-node/peers/peer-calls.ts'
import { Proposals } from '../../../core/node/proposals.ts'
import { createTelemetry } from '../../../core/telemetry.ts'
import type { CallDeadline } from '../../../core/node/replicated-log.ts'
import { outcome } from '../../support/outcome.ts'

interface Asked {
  readonly to: string
  /** The commands, one byte each. */
  readonly commands: string
  readonly refuse: (code: 'NOT_LEADER' | 'OVERLOADED') => Promise<void>
}

/** A follower of `a`; its calls are pending until the test ends them. */
class FollowerNode {
  readonly proposals = new Proposals({ entryBytes: 1024, queueBytes: 1024 * 1024 })
  readonly asked: Asked[] = []
  readonly forwarding: Forwarding
  leading: string | null = 'a'
  nowMs = 0

  constructor() {
    const leading = (): string | null => this.leading
    const node = {
      nowMs: () => this.nowMs,
      leader: {
        get id() {
          return leading()
        },
        get otherId() {
          return leading() === 'self' ? null : leading()
        },
      },
      leaderLag: { forwarded: () => {} },
      schedule: () => this.forwarding.forward(),
    }
    const call = (to: unknown, request: Uint8Array, deadline: CallDeadline): Promise<Uint8Array> =>
      this.#call(to as string, request, deadline)
    this.forwarding = new Forwarding(node, this.proposals, {
      network: { ...noPeers, call },
      telemetry: createTelemetry('n1'),
    })
  }

  #call(to: string, request: Uint8Array, { signal }: CallDeadline): Promise<Uint8Array> {
    return new Promise((_resolve, reject) => {
      signal!.addEventListener('abort', () => reject(new AbortError(undefined, 'unknown')))
      const asked = decodeCall(request)
      assert.ok(asked.kind === 'place')
      const commands = asked.datas.map((data) => Buffer.from(data).toString().replaceAll('\x01', '')).join('')
      const refuse = (code: 'NOT_LEADER' | 'OVERLOADED'): Promise<void> => {
        reject(new ConcordError(code, 'not now'))
        return setImmediate()
      }
      this.asked.push({ to, commands, refuse })
    })
  }

  write(command: string, hasRequestId = false): ReturnType<typeof outcome> {
    const { writer } = this.proposals
    const start = writer.length
    const done = new Promise((resolve) => {
      writer.bytes(Buffer.from(command))
      const flags = {
        hasRequestId,
        map: undefined,
        observer: undefined,
        bytes: 0,
        placed: false,
        settled: false,
      }
      this.proposals.add(start, { resolve, deadlineMs: 60_000, ...flags })
    })
    this.forwarding.forward()
    return outcome(done)
  }

  async passes(ms: number): Promise<void> {
    this.nowMs += ms
    this.forwarding.retry()
    this.forwarding.forward()
    await setImmediate()
  }

  get sent(): string[] {
    return this.asked.map(({ to, commands }) => `${to}: ${commands}`)
  }
}

test('writes keep their order when the leader changes: one call at a time, and refused commands are sent first', async () => {
  const follower = new FollowerNode()
  follower.write('1')
  follower.write('2')
  follower.write('3')
  assert.deepEqual(follower.sent, ['a: 1'], 'later commands wait for its response')
  follower.leading = 'b'
  await follower.passes(10)
  assert.deepEqual(follower.sent, ['a: 1'])
  await follower.asked[0]!.refuse('NOT_LEADER')
  await follower.passes(10)
  assert.deepEqual(follower.sent, ['a: 1', 'b: 123'])
})

test('a follower that becomes leader appends no newer commands before its pending call has ended', async () => {
  const follower = new FollowerNode()
  follower.write('1')
  follower.write('2')
  follower.leading = 'self'
  assert.ok(follower.forwarding.isInFlight)
  await follower.asked[0]!.refuse('NOT_LEADER')
  assert.equal(follower.forwarding.isInFlight, false)
  const taken = follower.proposals.take()
  assert.deepEqual(
    taken!.datas.map((data) => Buffer.from(data).toString()),
    ['\x011', '\x012'],
  )
})

test('H31: a replaced leader has half a second to respond; commands that it may have appended are not sent again', async () => {
  for (const next of ['b', 'self']) {
    const follower = new FollowerNode()
    const plain = follower.write('1')
    const withRequestId = new FollowerNode()
    const retried = withRequestId.write('1', true)
    const younger = follower.write('2')
    for (const each of [follower, withRequestId]) {
      each.leading = null
      await each.passes(100)
      each.leading = next
      await each.passes(0)
      await each.passes(399)
    }
    assert.deepEqual(plain, {})
    for (const each of [follower, withRequestId]) await each.passes(1)
    assert.deepEqual(
      [plain.error?.code, plain.error?.outcome, plain.error?.retryable],
      ['CONNECTION_LOST', 'unknown', false],
    )
    assert.deepEqual([retried.error?.outcome, retried.error?.retryable], ['unknown', true])
    assert.deepEqual(younger, {})
    assert.deepEqual(follower.sent, next === 'b' ? ['a: 1', 'b: 2'] : ['a: 1'])
  }
})

test('a leader that was silent during a whole election is given up soon after another node leads', async () => {
  const follower = new FollowerNode()
  const write = follower.write('1')
  await follower.passes(3000)
  follower.leading = null
  await follower.passes(3000)
  assert.deepEqual(write, {}, 'without a leader the outcome stays open')
  follower.leading = 'b'
  await follower.passes(0)
  assert.deepEqual(write, {}, 'its answer may have arrived together with the news')
  await follower.passes(20)
  assert.equal(write.error?.outcome, 'unknown')
})
