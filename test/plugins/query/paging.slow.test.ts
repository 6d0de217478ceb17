// Pages through an index in which many keys have the same value: their order, and how many keys each one reads.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import type { Query } from '../../../plugins/query/index.ts'
import { memoryNode } from '../../support/node.ts'

const COUNT = 9000
const LIMIT = 100
const STATES = ['new', 'open', 'paid']
/** An index distinguishes text only by a shorter beginning. */
const LONG = 'x'.repeat(300)

const orders = Array.from({ length: COUNT }, (_, n) => ({
  key: `orders/${10_000 + n}`,
  value: {
    state: STATES[n % 3]!,
    shop: n % 2,
    total: (n * 7) % 1000,
    note: n < 300 ? LONG + ((n * 7) % 5) : '',
  },
}))
type Order = (typeof orders)[number]

const byField = (name: 'state' | 'note', sign: number) => (a: Order, b: Order) =>
  sign * (Number(a.value[name] > b.value[name]) - Number(a.value[name] < b.value[name]))
const having = (holds: (value: Order['value']) => boolean) => orders.filter(({ value }) => holds(value))
const open = having(({ state }) => state === 'open')
const unpaid = having(({ state }) => state !== 'paid')
const isOpen = { path: 'state', eq: 'open' }
const isUnpaid = { path: 'state', in: ['open', 'new'] }
const down = { by: 'state', direction: 'descending' } as const

test('a page reads keys in proportion to its size, wherever it begins', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  for (let at = 0; at < COUNT; at += 500) await db.putMany(orders.slice(at, at + 500))
  for (const paths of [['state'], ['shop', 'state'], ['total'], ['note']])
    await db.indexes.create({ name: paths.join('-'), prefix: 'orders/', paths })

  const cases: readonly (readonly [Query, index: string | null, expected: readonly Order[]])[] = [
    [{ where: isOpen }, 'state', open],
    [{ where: isOpen, order: 'descending' }, 'state', open.toReversed()],
    [{ where: isUnpaid, order: 'descending' }, 'state', unpaid.toReversed()],
    [{ order: { by: 'state' } }, 'state', orders.toSorted(byField('state', 1))],
    [{ order: down }, 'state', orders.toSorted(byField('state', -1))],
    [{ where: isOpen, order: { by: 'state' } }, 'state', open],
    [{ where: isUnpaid, order: down }, 'state', unpaid.toSorted(byField('state', -1))],
    [
      { where: { path: 'shop', eq: 1 }, order: down },
      'shop-state',
      having(({ shop }) => shop === 1).sort(byField('state', -1)),
    ],
    [
      { where: { path: 'total', lt: 100 }, order: 'descending' },
      'total',
      having(({ total }) => total < 100).reverse(),
    ],
    // Most keys match, so a scan finds a page sooner than the candidates could be sorted.
    [{ where: { path: 'total', gte: 100 } }, null, having(({ total }) => total >= 100)],
  ]
  for (const [selection, index, expected] of cases) {
    const query = { ...selection, prefix: 'orders/', limit: LIMIT }
    const about = inspect(selection, { depth: null })
    const fromStart = await db.queryPage(query)
    assert.deepEqual(keysOf(fromStart.entries), keysOf(expected.slice(0, LIMIT)), about)
    // The later pages begin within one value, and before the change from one value to the next.
    for (const skipped of [150, Math.floor(expected.length / 3) - 50, expected.length - LIMIT - 30]) {
      const { next: after } = await db.queryPage({ ...query, offset: skipped - 1, limit: 1 })
      const page = await db.queryPage({ ...query, after })
      assert.deepEqual(keysOf(page.entries), keysOf(expected.slice(skipped, skipped + LIMIT)), about)
      const explained = await db.explain({ ...query, after })
      assert.equal(explained.index, index, about)
      assert.ok(explained.keys <= 5 * LIMIT, `${explained.keys} keys for ${about}`)
    }
  }

  await t.test('values that differ only behind the indexed beginning keep their order', async () => {
    for (const direction of ['ascending', 'descending'] as const) {
      const query = {
        prefix: 'orders/',
        where: { path: 'note', gt: 'a' },
        order: { by: 'note', direction },
        limit: 30,
      }
      const found: string[] = []
      for (
        let page = await db.queryPage(query);
        ;
        page = await db.queryPage({ ...query, after: page.next })
      ) {
        found.push(...keysOf(page.entries))
        if (!page.more) break
      }
      const sign = direction === 'ascending' ? 1 : -1
      assert.deepEqual(found, keysOf(orders.slice(0, 300).sort(byField('note', sign))))
    }
  })
})

const keysOf = (entries: readonly { readonly key: string }[]): string[] => entries.map(({ key }) => key)
