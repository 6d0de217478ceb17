// The order of writes that were authorized before and after a change of rights.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { PermissionsOrder } from '../../../engine/calls/access/permissions-order.ts'
import { rejection } from '../../support/outcome.ts'

const old = { space: 1, key: 'epoch', revision: 5 }
const newer = { ...old, revision: 6 }

const ever = (turn: Promise<void>): Promise<void> => turn

/** Waits until all pending promise callbacks have run. */
const settled = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** Counts a write as under way until `answer` settles. */
function count<R>(order: PermissionsOrder, permissions: typeof old, answer: Promise<R>): Promise<R> {
  order.begin(permissions)
  return answer.finally(() => order.end())
}

function world(limitBytes = 1024 * 1024) {
  const order = new PermissionsOrder(limitBytes)
  const done: string[] = []
  const say = (word: string) => (): Promise<string> => {
    done.push(word)
    return count(order, newer, Promise.resolve(word))
  }
  return { order, done, say }
}

describe('a write authorized under newer rights', () => {
  test('waits for writes under older rights, and not for others under the same', async () => {
    const { order, done, say } = world()
    const first = Promise.withResolvers<string>()
    void count(order, old, first.promise)
    assert.ok(order.mayPropose(old))
    assert.ok(!order.mayPropose(newer))
    const calls = [order.enqueue(10, ever, say('second')), order.enqueue(10, ever, say('third'))]
    assert.ok(!order.mayPropose(old), 'no write overtakes the waiting ones')
    await settled()
    assert.deepEqual(done, [])
    first.resolve('first')
    assert.deepEqual(await Promise.all(calls), ['second', 'third'])
    assert.deepEqual(done, ['second', 'third'])
    assert.ok(order.mayPropose(newer) && order.mayPropose(old))
  })

  test('is not proposed when its caller gives up while it waits', async () => {
    const { order, done, say } = world()
    const first = Promise.withResolvers<string>()
    void count(order, old, first.promise)
    const late = new Error('too late')
    assert.equal(await rejection(order.enqueue(10, () => Promise.reject(late), say('never'))), late)
    first.resolve('first')
    await settled()
    assert.deepEqual(done, [])
  })

  test('that was proposed before its caller gave up resolves with its result', async () => {
    const { order, say } = world()
    const first = Promise.withResolvers<string>()
    void count(order, old, first.promise)
    const deadline = async (turn: Promise<void>): Promise<void> => {
      await turn
      throw new Error('too late')
    }
    const call = order.enqueue(10, deadline, say('gone'))
    first.resolve('first')
    assert.equal(await call, 'gone')
  })

  test('that the newer rights refuse does not block the next one', async () => {
    const { order, done, say } = world()
    const first = Promise.withResolvers<string>()
    void count(order, old, first.promise)
    const refused = order.enqueue(10, ever, () => {
      throw new Error('forbidden')
    })
    const next = order.enqueue(10, ever, say('next'))
    first.resolve('first')
    assert.equal((await rejection(refused)).message, 'forbidden')
    assert.equal(await next, 'next')
    assert.deepEqual(done, ['next'])
    assert.ok(order.mayPropose(old))
  })

  test('is refused when too many bytes wait, and accepted again when those have been proposed', async () => {
    const { order, say } = world(2000)
    const first = Promise.withResolvers<string>()
    void count(order, old, first.promise)
    const waiting = order.enqueue(1000, ever, say('large'))
    const error = await rejection(order.enqueue(1000, ever, say('too much')))
    assert.equal(error.code, 'OVERLOADED')
    first.resolve('first')
    await waiting
    void count(order, old, new Promise(() => {}))
    void order.enqueue(1000, ever, say('later'))
  })
})
