/** `publish` and `subscribe`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../../support/until.ts'
import type { Subject } from './surfaces.ts'

export function messageTests(subject: Subject): void {
  test('subscribers get the messages after their call, in order, each with a revision from which to resume', async (t) => {
    const { db, direct } = subject
    await direct.publish('orders/eu', 'too early')
    const [one, all, resumed]: [unknown[], unknown[], unknown[]] = [[], [], []]
    const subscriptions = [
      await db.subscribe('orders/eu', (message, info) => one.push({ message, ...info })),
      await db.subscribe({ prefix: 'orders/' }, (message) => all.push(message)),
    ]
    t.after(() => Promise.all(subscriptions.map((subscription) => subscription.close())))
    const value = {
      at: new Date(0),
      big: 1n,
      bytes: Buffer.from('a'),
      map: new Map([[1, -0]]),
      text: 'x'.repeat(5000),
    }
    const [first, , , last] = await Promise.all([
      db.publish('orders/eu', value),
      db.publish('orders', 'for nobody'),
      db.publish('orders/us', 2),
      db.publish('orders/eu', null),
    ])
    await until('all messages have arrived', () => one.length === 2 && all.length === 3)
    assert.deepEqual(one, [
      { message: value, channel: 'orders/eu', revision: first.revision },
      { message: null, channel: 'orders/eu', revision: last.revision },
    ])
    assert.deepEqual(all, [value, 2, null])
    assert.notEqual(all[0], (one[0] as { message: unknown }).message, 'each subscriber has a copy')
    assert.ok(subscriptions[0]!.revision >= last.revision)

    subscriptions.push(
      await db.subscribe({ prefix: 'orders/' }, (message) => resumed.push(message), {
        after: first.revision,
      }),
    )
    await until('the later messages have arrived again', () => resumed.length === 2)
    assert.deepEqual(resumed, [2, null])
  })

  test('a message is no key, and leaves a key of the same name alone', async () => {
    const { db } = subject
    const { revision: after } = await db.put('news', 'stored')
    const before = await db.entries().toArray()
    await db.publish('news', 'sent')
    assert.deepEqual(
      (await db.entries().toArray()).map(({ key }) => key),
      before.map(({ key }) => key),
    )
    assert.equal(await db.get('news'), 'stored')
    await db.put('news', 'later')
    for await (const { changes } of db.watch({ after })) {
      if (changes.length === 0) continue
      assert.deepEqual(
        changes.map(({ key, value }) => [key, value]),
        [['news', 'later']],
      )
      break
    }
  })

  test('an invalid message is refused alone, and those around it keep their order', async (t) => {
    const { db } = subject
    const seen: unknown[] = []
    const subscription = await db.subscribe('mixed', (message) => seen.push(message))
    t.after(() => subscription.close())
    const tooLarge = Buffer.from(
      Array.from({ length: 20 }, () => crypto.getRandomValues(new Uint8Array(65_536))).flatMap((bytes) => [
        ...bytes,
      ]),
    )
    const messages = [1, 2, { url: new URL('http://localhost/') }, 3, tooLarge, undefined, 4]
    const results = await Promise.allSettled(messages.map((message) => db.publish('mixed', message as never)))
    const errors = results.flatMap((result) => (result.status === 'rejected' ? result.reason : []))
    assert.deepEqual(
      errors.map(({ code, outcome }) => `${code} ${outcome}`),
      ['INVALID_VALUE not-applied', 'VALUE_TOO_LARGE not-applied', 'INVALID_VALUE not-applied'],
    )
    for (const { message } of errors) assert.doesNotMatch(message, /u0000|messages|\[0\]/)
    assert.match(errors[0].message, /\burl\b/)
    await until('the valid messages have arrived', () => seen.length === 4)
    assert.deepEqual(seen, [1, 2, 3, 4])
  })
}
