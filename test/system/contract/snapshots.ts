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
          assert.deepEqual({ runs, sums }, { runs: 2, sums: [100] }, name)
        }
  })

  test('an interrupted run ends with an error that explains itself, and its finally block runs', async () => {
    const { db, direct } = subject
    const events: string[] = []
    let interruption: unknown
    await db.txn(async (tx) => {
      events.push('begin')
      try {
        await tx.get('finally/a')
        if (events.length === 1) await MOVES['changed']!(direct, 'finally/a', 'finally/b')
        await tx.get('finally/b')
        events.push('read')
      } catch (error) {
        throw (interruption = error)
      } finally {
        events.push('finally')
      }
    })
    assert.deepEqual(events, ['begin', 'finally', 'begin', 'read', 'finally'])
    assert.match(String(interruption), /interrupted a transaction function.*has changed.*await Promise\.all/)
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

  test('of the reads that are sent together, only the one of a changed key is interrupted', async () => {
    const { db, direct } = subject
    await db.put('together/setting', 1)
    const outcomes: string[] = []
    await db.txn(async (tx) => {
      if ((await tx.get('together/a')) === undefined)
        await MOVES['changed']!(direct, 'together/a', 'together/b')
      const reads = await Promise.allSettled([tx.get('together/b'), tx.get('together/setting')])
      outcomes.push(reads.map(({ status }) => status).join())
    })
    assert.deepEqual(outcomes, ['rejected,fulfilled', 'fulfilled,fulfilled'])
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
