// Locks on a key: in the order of the calls, without deadlock, for a bounded time, and shared with callers on
// other nodes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../runtime/index.ts'
import { KeyLocks, type LockOwner } from '../../../engine/calls/order/key-locks.ts'
import { HeldClock } from '../../support/clock.ts'

/** Acquires locks by name, and records the order in which they are granted. */
class Callers {
  readonly clock = new HeldClock()
  readonly locks = new KeyLocks(this.clock)
  readonly order: string[] = []

  call(): LockOwner {
    this.clock.nowMs++
    return this.locks.newOwner()
  }

  take(name: string, owner: LockOwner, ...keys: string[]): void {
    this.#record(name, owner.acquire(keys))
  }

  share(name: string, owner: LockOwner, key: string): void {
    this.#record(name, owner.acquire([key], []))
  }

  #record(name: string, lock: Promise<void> | undefined): void {
    const note = (): void => void this.order.push(name)
    if (lock === undefined) note()
    else void lock.then(note, () => this.order.push(`${name} ended`))
  }

  /** The callers that got a lock since the last call. */
  async next(): Promise<string[]> {
    await this.clock.settle()
    return this.order.splice(0)
  }
}

test('a key lock is exclusive, and granted in call order', async () => {
  const callers = new Callers()
  const [a, b, c] = [callers.call(), callers.call(), callers.call()]
  callers.take('a', a, 'x')
  callers.take('c', c, 'x')
  callers.take('b', b, 'x')
  callers.take('other key', callers.call(), 'y')
  assert.deepEqual(await callers.next(), ['a', 'other key'])
  a.release()
  assert.deepEqual(await callers.next(), ['b'])
  b.release()
  assert.deepEqual(await callers.next(), ['c'])
  c.release()
  assert.equal(callers.locks.size, 1, 'of the other key')
})

test('a transaction whose wait would cause a deadlock proceeds without a lock', async () => {
  const callers = new Callers()
  const [a, b, c] = [callers.call(), callers.call(), callers.call()]
  callers.take('a', a, 'x')
  callers.take('b', b, 'y')
  callers.take('c', c, 'z')
  assert.deepEqual(await callers.next(), ['a', 'b', 'c'])
  callers.take('a', a, 'y')
  callers.take('b', b, 'z')
  assert.deepEqual(await callers.next(), [])
  callers.take('c', c, 'x')
  assert.deepEqual(await callers.next(), ['c'])
  c.release()
  assert.deepEqual(await callers.next(), ['b'])
  b.release()
  assert.deepEqual(await callers.next(), ['a'])
  a.release()
  assert.equal(callers.locks.size, 0)
})

test('slow holders block a key 250 ms each, 500 ms together', async () => {
  const callers = new Callers()
  const slow = Array.from({ length: 12 }, () => callers.call())
  const quick = callers.call()
  for (const [at, owner] of slow.entries()) callers.take(`slow ${at}`, owner, 'x')
  callers.take('quick', quick, 'x')
  await callers.clock.advance(230)
  assert.deepEqual(await callers.next(), ['slow 0'])
  await callers.clock.advance(20)
  assert.deepEqual(await callers.next(), ['slow 1'])
  await callers.clock.advance(350)
  assert.equal((await callers.next()).at(-1), 'quick')
  // It runs again behind those that have waited for it.
  const late = callers.call()
  callers.take('late', late, 'x')
  callers.take('slow 0 again', slow[0]!, 'x')
  quick.release()
  assert.deepEqual(await callers.next(), ['slow 0 again'], 'the earlier call is first')
  callers.take('slow 1 again', slow[1]!, 'x')
  slow[0]!.release()
  assert.deepEqual(await callers.next(), ['slow 1 again'])
  for (const owner of [...slow, late]) owner.release()
  assert.equal(callers.locks.size, 0)
})

test('the time that the store takes to respond does not count against a lock', async () => {
  const callers = new Callers()
  const [a, b] = [callers.call(), callers.call()]
  callers.take('a', a, 'x')
  callers.take('b', b, 'x')
  const answer = Promise.withResolvers<void>()
  const busy = a.during(answer.promise)
  await callers.clock.advance(4000)
  assert.deepEqual(await callers.next(), ['a'])
  answer.resolve()
  await busy
  await callers.clock.advance(240)
  assert.deepEqual(await callers.next(), [])
  await callers.clock.advance(300)
  assert.deepEqual(await callers.next(), ['b'])
})

test('a transaction that ends while it waits is rejected, and the next one gets the lock', async () => {
  const callers = new Callers()
  const [a, b, c] = [callers.call(), callers.call(), callers.call()]
  callers.take('a', a, 'x')
  callers.take('b', b, 'x')
  callers.take('c', c, 'x')
  b.release()
  assert.deepEqual(await callers.next(), ['a', 'b ended'])
  a.release()
  assert.deepEqual(await callers.next(), ['c'])
  c.release()
  assert.equal(callers.locks.size, 0)
})

test('the number of waiting transactions is bounded', () => {
  const locks = new KeyLocks(new HeldClock(), 2)
  assert.equal(locks.newOwner().acquire(['x']), undefined)
  const waiting = [locks.newOwner(), locks.newOwner()]
  for (const owner of waiting) owner.acquire(['x'])!.catch(() => undefined)
  assert.throws(
    () => locks.newOwner().acquire(['x']),
    (error) => ConcordError.is(error) && error.code === 'OVERLOADED',
  )
  waiting[0]!.release()
  assert.ok(locks.newOwner().acquire(['x']) instanceof Promise)
})

test('the queue yields to a conflicting remote transaction', async () => {
  const callers = new Callers()
  const owners = Array.from({ length: 4 }, () => callers.call())
  for (const [at, owner] of owners.entries()) callers.take(`${at}`, owner, 'x')
  const leave = async (at: number): Promise<string[]> => {
    owners[at]!.release()
    return callers.next()
  }
  assert.deepEqual(await callers.next(), ['0'])
  callers.locks.failed('x')
  await callers.clock.advance(10)
  assert.deepEqual(await leave(0), [])
  await callers.clock.advance(20)
  assert.deepEqual(await callers.next(), [])
  await callers.clock.advance(30)
  assert.deepEqual(await callers.next(), ['1'])
  assert.deepEqual(await leave(1), ['2'], 'the delay applies once')
  callers.locks.failed('x')
  owners[2]!.conflicted('x')
  assert.deepEqual(await leave(2), ['3'], 'the conflicting transaction was from this node')
  callers.locks.failed('x')
  await callers.clock.advance(10)
  assert.deepEqual(await leave(3), [])
  callers.take('a later call', callers.call(), 'x')
  assert.deepEqual(await callers.next(), [], 'also when no transaction was waiting')
  await callers.clock.advance(60)
  assert.deepEqual(await callers.next(), ['a later call'])
})

test('a slow function does not shorten the locks of others after it has ended', async () => {
  const callers = new Callers()
  const slow = Array.from({ length: 5 }, () => callers.call())
  for (const [at, owner] of slow.entries()) callers.take(`slow ${at}`, owner, 'x')
  await callers.clock.advance(700)
  for (const owner of slow) owner.release()
  await callers.next()
  callers.take('a', callers.call(), 'x')
  callers.take('b', callers.call(), 'x')
  await callers.clock.advance(240)
  assert.deepEqual(await callers.next(), ['a'])
})

test('readers wait for a writer, and then continue together', async () => {
  const callers = new Callers()
  const [writer, a, next, b] = [callers.call(), callers.call(), callers.call(), callers.call()]
  callers.take('writer', writer, 'x')
  callers.share('a', a, 'x')
  callers.take('next writer', next, 'x')
  callers.share('b', b, 'x')
  assert.deepEqual(await callers.next(), ['writer'])
  writer.release()
  assert.deepEqual(await callers.next(), ['a', 'b'])
  assert.equal(callers.locks.waiting, 1)
  a.release()
  assert.deepEqual(await callers.next(), ['next writer'])
})

test('a writer waits for the oldest reader, also if that came second', async () => {
  const callers = new Callers()
  const [older, younger, writer] = [callers.call(), callers.call(), callers.call()]
  callers.share('younger', younger, 'x')
  callers.share('older', older, 'x')
  callers.take('writer', writer, 'x')
  younger.release()
  assert.deepEqual(await callers.next(), ['younger', 'older'])
  older.release()
  assert.deepEqual(await callers.next(), ['writer'])
})
