// The refusal of one call harms neither the client's other calls, nor holds up that call for a day.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { ConcordError, type ConnectOptions, type Remote, connect } from '../../../runtime/index.ts'
import { KIND, type Message } from '../../../runtime/protocol/frames.ts'
import { type RequestHead, failureOf } from '../../../runtime/protocol/messages.ts'
import { memoryPlace } from '../../plugins/backup/memory-place.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { fails, outcome } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

const HOUR = { timeoutMs: 3_600_000 }

async function clientOf(
  t: TestContext,
  target: string | string[],
  options?: ConnectOptions,
): Promise<Remote> {
  const db = await connect(target, { shutdownMs: 0, ...options })
  atEnd(t, () => db.close())
  return db
}

/** A node that refuses the first read with `NO_LEADER`, and lets writes wait until `elect` is called. */
async function leaderlessNode(t: TestContext, isReady: boolean) {
  const seen = { connections: 0, cancels: 0, reads: 0, keys: [] as unknown[] }
  const { promise: elected, resolve: elect } = Promise.withResolvers<void>()
  const respond = (
    { kind, id, head }: Message,
    _end: unknown,
    say: (message: Partial<Message>) => void,
  ): void => {
    if (kind === KIND.cancel) return void seen.cancels++
    const { method, key } = head as RequestHead
    const answer = (): void => say({ kind: KIND.answer, id, head: { revision: 1, isReady } })
    if (method === 'put') {
      seen.keys.push(key)
      void elected.then(answer)
    } else if (method === 'get' && ++seen.reads === 1) {
      say({ kind: KIND.failure, id, head: failureOf(new ConcordError('NO_LEADER', 'no leader')) })
    } else answer()
  }
  const dir = await fakeNode(t, respond, async () => void seen.connections++)
  return { dir, seen, elect }
}

/** Makes a write that waits, a read that fails, and a second write. Then lets six seconds pass. */
async function writesAroundRefusal(
  t: TestContext,
  open: (dir: string) => Promise<Remote>,
  isReady: boolean,
  requestId?: string,
) {
  const clock = stopSystemClock(t)
  const node = await leaderlessNode(t, isReady)
  const db = await open(node.dir)
  const first = db.put('first', 1, { ...HOUR, requestId })
  await until('the write arrives', () => node.seen.keys.length === 1)
  await fails(db.get('key', { timeoutMs: 100 }), 'NO_LEADER')
  const writes = Promise.all([first, db.put('second', 2, HOUR)])
  writes.catch(() => undefined)
  for (let step = 0; step < 6; step++) {
    // The node answers in order, so whatever the client has asked before is answered too.
    await db.status()
    await db.status()
    await clock.advance(1000)
  }
  node.elect()
  await writes
  return node.seen
}

test('a client of a local socket keeps its connection after NO_LEADER', async (t) => {
  const { connections, cancels } = await writesAroundRefusal(t, (dir) => clientOf(t, dir), false)
  assert.deepEqual({ connections, cancels }, { connections: 1, cancels: 0 })
})

for (const lazy of [false, true]) {
  test(`a client of one endpoint connects again, but lets a waiting write finish (lazy: ${lazy})`, async (t) => {
    const seen = await writesAroundRefusal(t, (dir) => clientOf(t, [dir], { lazy }), true)
    assert.deepEqual([seen.connections, seen.cancels, seen.keys], [2, 0, ['first', 'second']])
  })
}

test('a lazy client of one endpoint moves a waiting write that has a request id', async (t) => {
  const { keys } = await writesAroundRefusal(t, (dir) => clientOf(t, [dir], { lazy: true }), true, 'once')
  assert.deepEqual(keys, ['first', 'first', 'second'])
})

test('a client of several endpoints cancels no write while the next node is not ready either', async (t) => {
  const { cancels, keys } = await writesAroundRefusal(t, (dir) => clientOf(t, [dir, dir]), false)
  assert.deepEqual([cancels, keys], [0, ['first', 'second']])
})

test('an archived backup is reported at once', async (t) => {
  const place = memoryPlace()
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { backup: { place: () => place } } })
  const { name } = await node.backup.create()
  const files = (await place.list()).map((file) => ({ ...file, unreadable: 'it is archived' }))
  const list = t.mock.method(place, 'list', async () => files)
  await fails(node.backup.verify({ name }), 'NOT_READY')
  const listingsOfOneCall = list.mock.callCount()
  const db = await clientOf(t, join(dir, 'data'), { lazy: true })
  await fails(db.backup.verify({ name }), 'NOT_READY', /it is archived/)
  assert.equal(list.mock.callCount(), 2 * listingsOfOneCall)
})

test('a long operation that a ready node keeps refusing is repeated for seconds, not for a day', async (t) => {
  const clock = stopSystemClock(t)
  let runs = 0
  const reports = definePlugin({
    name: 'reports',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => undefined,
    operations: (operation) => ({
      report: operation({
        summary: 'Needs a service that is down',
        access: 'store',
        effect: 'read',
        timeoutMs: 86_400_000,
        run: () => Promise.reject(new ConcordError('NOT_READY', `the service is down at run ${++runs}`)),
      }),
    }),
  })
  const dir = await temporary(t)
  const plugins = { 'event-stream': false, reports: true }
  await fileNode(t, dir, { use: [reports], plugins, shutdownMs: 0 })
  const db = await clientOf(t, join(dir, 'data'), { lazy: true })
  await db.ready()
  const report = outcome((db as Remote & { report(): Promise<never> }).report())
  await until('the call is repeated', () => runs > 1)
  await clock.advanceUntil('the call fails', () => report.error ?? runs > 20, 1000)
  assert.equal(report.error?.code, 'NOT_READY')
})
