// The writes of a client that succeed apply in the order of their calls, whatever happens to its node.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Remote, connect } from '../../../runtime/index.ts'
import { KIND, type Message } from '../../../runtime/protocol/frames.ts'
import { failureOf } from '../../../runtime/protocol/messages.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { fails, outcome } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

/** A node that answers only when the test says so. */
async function heldNode(t: TestContext) {
  const ids = new Map<string, number>()
  const keys: string[] = []
  const canceled: number[] = []
  let say: (message: Partial<Message>) => void
  const dir = await fakeNode(t, ({ kind, id, head }, _end, answer) => {
    say = answer
    const { key } = Object(head) as { key?: string }
    if (kind === KIND.cancel) canceled.push(id)
    else if (key === undefined) say({ kind: KIND.answer, id, head: { revision: 1 } })
    else {
      ids.set(key, id)
      keys.push(key)
    }
  })
  return {
    dir,
    keys,
    canceled,
    has: (key: string) => until(`${key} arrives`, () => ids.has(key)),
    apply: (key: string) => say({ kind: KIND.answer, id: ids.get(key)!, head: { revision: 1 } }),
    refuse: (key: string, error: Error = new ConcordError('NO_LEADER', 'no leader')) =>
      say({ kind: KIND.failure, id: ids.get(key)!, head: failureOf(error) }),
  }
}

/** A client of two nodes, with two writes in flight at the first. */
async function twoInFlight(t: TestContext) {
  const clock = stopSystemClock(t)
  const [a, b] = [await heldNode(t), await heldNode(t)]
  const db: Remote = await connect([a.dir, b.dir], { shutdownMs: 0 })
  atEnd(t, () => db.close())
  const [first, second] = [db.put('first', 1), db.put('second', 2)]
  await a.has('second')
  /** Resolves when the client has changed to `b`, and `b` has all that was sent to it. */
  const atB = () => until('the client uses b', async () => (await db.ready(), await db.status(), true))
  return { clock, a, b, db, first, second, atB }
}

test('a refused write is not repeated after a later write has succeeded', async (t) => {
  const { a, b, first, second } = await twoInFlight(t)
  a.refuse('first')
  a.apply('second')
  assert.equal((await fails(first, 'NO_LEADER')).outcome, 'not-applied')
  await second
  assert.deepEqual(b.keys, [])
})

test('writes reach the next endpoint in the order of their calls, not in that of their refusals', async (t) => {
  const { a, b, db, first, second, atB } = await twoInFlight(t)
  a.refuse('second')
  await atB()
  const third = db.put('third', 3)
  await atB()
  assert.deepEqual(b.keys, [])
  a.refuse('first')
  await b.has('third')
  assert.deepEqual(b.keys, ['first', 'second', 'third'])
  for (const key of b.keys) b.apply(key)
  await Promise.all([first, second, third])
})

test('a write that holds up others at a former endpoint is recalled, and repeated before them', async (t) => {
  const { clock, a, b, first, second, atB } = await twoInFlight(t)
  a.refuse('second')
  await atB()
  await atB()
  await clock.advance(1500)
  await until('the write is canceled', () => a.canceled.length === 1)
  a.refuse('first', new AbortError(undefined, 'not-applied'))
  await b.has('second')
  assert.deepEqual(b.keys, ['first', 'second'])
  for (const key of b.keys) b.apply(key)
  await Promise.all([first, second])
})

test('a silent former endpoint holds up writes for 2.5 s, and its own write has an unknown outcome', async (t) => {
  const { clock, a, b, first, second, atB } = await twoInFlight(t)
  const lost = outcome(first)
  a.refuse('second')
  await atB()
  await atB()
  await clock.advance(1500)
  await clock.advance(1000)
  await b.has('second')
  b.apply('second')
  await second
  assert.deepEqual(
    [lost.error?.code, lost.error?.outcome, b.keys],
    ['CONNECTION_LOST', 'unknown', ['second']],
  )
})

test('the writes of a lazy client keep their order while its node restarts', async (t) => {
  const dir = await temporary(t)
  const db = await connect(join(dir, 'data'), { lazy: true })
  atEnd(t, () => db.close())
  const writes: Promise<{ revision: number }>[] = []
  const write = () => void writes.push(db.put('progress', writes.length))
  const writeSome = async (): Promise<void> => {
    const enough = writes.length + 30
    await until('more writes are made', () => writes.length > enough)
  }
  const setup: Parameters<typeof definePlugin>[0]['setup'] = (ctx) => ctx.onClose(writeSome)
  const config = {
    use: [definePlugin({ name: 'slow', version: '1.0.0', apiVersion: 1, setup })],
    plugins: { slow: true } as object,
  }
  const ticker = setInterval(write, 2)
  for (let starts = 0; starts < 2; starts++) {
    const node = await fileNode(t, dir, config)
    await writes.at(-1)
    await node.close()
  }
  await fileNode(t, dir)
  await writeSome()
  clearInterval(ticker)
  const revisions = (await Promise.all(writes)).map(({ revision }) => revision)
  assert.deepEqual(
    revisions,
    revisions.toSorted((a, b) => a - b),
  )
})
