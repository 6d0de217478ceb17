/** What a run of a transaction function sees when keys change between its reads. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store, Transaction } from '../../../runtime/index.ts'
import type { Subject } from './surfaces.ts'

/** Each moves the 50 of `to` to `from`, at one revision. */
const MOVES: Record<string, (db: Store, from: string, to: string) => Promise<unknown>> = {
  changed: (db, from, to) =>
    db.putMany([
      { key: from, value: 100 },
      { key: to, value: 0 },
    ]),
  deleted: (db, from, to) =>
    db.txn({
      success: [
        { op: 'put', key: from, value: 100 },
        { op: 'delete', key: to },
      ],
    }),
}

const READS: Record<string, (tx: Transaction, key: string) => Promise<number | undefined>> = {
  get: (tx, key) => tx.get(key),
  getMany: async (tx, key) => (await tx.getMany<number>([key]))[0],
  getEntry: async (tx, key) => (await tx.getEntry<number>(key))?.value,
  increment: (tx, key) => tx.increment(key, { by: 0 }),
}

export function snapshotTests(subject: Subject): void {
  test('no run of a transaction sees two moments, not even one that is discarded', async () => {
    const { db, direct } = subject
    for (const [move, change] of Object.entries(MOVES))
      for (const [call, read] of Object.entries(READS))
        // A run that has read many keys no longer checks them in every read.
        for (const [readsBetween, others] of [
          [false, 0],
          [true, 0],
          [false, 40],
          [true, 40],
        ] as const) {
          const name = `moments/${move}/${call}/${readsBetween}/${others}`
          const [from, to, setting] = [`${name}/from`, `${name}/to`, `${name}/setting`]
          await db.putMany([from, to, setting].map((key) => ({ key, value: 50 })))
          const sums: number[] = []
          let runs = 0
          await db.txn(async (tx) => {
            const first = (await tx.get<number>(from))!
            await tx.getMany(Array.from({ length: others }, (_, n) => `${name}/${n}`))
            if (++runs === 1) await change(direct, from, to)
            // This read of an unchanged key must not move the snapshot.
            if (readsBetween) await tx.get(setting)
            sums.push(first + ((await read(tx, to)) ?? 0))
          })
          assert.deepEqual(
            { runs, sums },
            call === 'increment' ? { runs: 2, sums: [100, 100] } : { runs: 1, sums: [100] },
            name,
          )
        }
  })

  test('a stale run reads on, so that a promise which it awaits late does not reject', async () => {
    const { db, direct } = subject
    const keys = ['stock', 'changed', 'deleted', 'touched', 'created', 'absent'].map((name) => `late/${name}`)
    const [stock, changed, deleted, touched, created] = keys as [string, string, string, string, string]
    await db.putMany([stock, changed, deleted, touched].map((key) => ({ key, value: 1 })))
    const seen: unknown[] = []
    await db.txn(async (tx) => {
      const left = (await tx.get<number>(stock))!
      if (left === 1) {
        for (const value of [2, 3])
          await direct.putMany([stock, changed, created].map((key) => ({ key, value })))
        await direct.delete(deleted)
        await direct.touch(touched, 600)
      }
      const helpers = keys.map(async (key) => {
        const entry = await tx.getEntry<number>(key)
        return entry === undefined ? '-' : `${entry.value}${entry.ttl === null ? '' : ' with ttl'}`
      })
      await tx.get('late/last')
      await direct.get(stock)
      seen.push((await Promise.all(helpers)).join())
      tx.put(stock, left - 1)
    })
    assert.deepEqual(seen, ['1,1,1,1,-,-', '3,3,-,1 with ttl,3,-'])
    assert.equal(await db.get(stock), 2)
  })

  test('an old value needs a token that is still valid', async () => {
    const { db, direct } = subject
    const grants = [{ prefix: 'revoked/', permissions: ['read'] }] as const
    const { token, id } = await db.tokens.create({ name: 'revoked-reader', grants })
    await db.put('revoked/b', 50)
    const reading = db.with({ token }).txn(async (tx) => {
      await tx.get('revoked/a')
      await MOVES['changed']!(direct, 'revoked/a', 'revoked/b')
      await db.tokens.revoke({ id })
      return tx.get('revoked/b')
    })
    await assert.rejects(reading, { code: 'UNAUTHORIZED' })
  })

  test('a stale run reads unchanged keys without an interruption, and runs again only if it writes', async () => {
    const { db, direct } = subject
    for (const writes of [true, false]) {
      const [stock, price, discount] = ['stock', 'price', 'discount'].map((key) => `stale/${writes}/${key}`)
      await db.putMany([
        { key: price!, value: 20 },
        { key: discount!, value: 5 },
        { key: stock!, value: 9 },
      ])
      const seen: unknown[] = []
      const helper = async (tx: Transaction, key: string) => (await tx.get<number>(key)) ?? 0
      await db.txn(async (tx) => {
        const left = (await tx.get<number>(stock!))!
        if (left === 9) await direct.put(stock!, 8)
        const [first, second] = [helper(tx, price!), helper(tx, discount!)]
        seen.push([left, await first, await second].join())
        if (writes) tx.put(stock!, left - 1)
      })
      assert.deepEqual(seen, writes ? ['9,20,5', '8,20,5'] : ['9,20,5'])
      assert.equal(await db.get(stock!), writes ? 7 : 8)
    }
  })

  test('a run whose earlier keys are unchanged sees what has been written since its first read', async () => {
    const { db, direct } = subject
    const seen: unknown[] = []
    await db.txn(async (tx) => {
      await tx.get('forward/a')
      await direct.put('forward/b', 1)
      seen.push(await tx.get('forward/b'))
    })
    assert.deepEqual(seen, [1])
  })

  test('of the reads that are sent together, only the one of a forbidden key is refused', async () => {
    const { db } = subject
    const grants = [{ prefix: 'narrow/', permissions: ['read'] }] as const
    const { token } = await db.tokens.create({ name: 'snapshots', grants })
    await db.put('narrow/a', 1)
    const narrow = db.with({ token })
    const found = await narrow.txn((tx) =>
      Promise.all(['narrow/a', 'secret', 'narrow/b'].map((key) => tx.get(key).catch(({ code }) => code))),
    )
    assert.deepEqual(found, [1, 'FORBIDDEN', undefined])
    const compare = [{ key: 'secret', revision: 0 }]
    await assert.rejects(narrow.txn({ compare, success: [] }), { code: 'FORBIDDEN' })
  })
}
