/** The old values that a node keeps for transaction functions: who may read them, and when they are freed. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { DISCONNECT } from '../../../engine/calls/store/internal.ts'
import { type Concord, type Config, type Store, type Transaction, open } from '../../../runtime/index.ts'
import { listening } from '../../support/endpoint.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { seededIntegers } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'

const KiB = 1024
const large = (letter: string): string => letter.repeat(100 * KiB)
const usedBytes = async (node: Concord): Promise<number> => (await node.status()).memory.usedBytes

/** Runs a function whose first run reads `a`, calls `change`, and reads `b`. Returns what each run got for `b`. */
async function readAcross(db: Store, change: () => Promise<unknown>): Promise<unknown[]> {
  const seen: unknown[] = []
  await db.txn(async (tx) => {
    await tx.get('a')
    if (seen.length === 0) await change()
    const value = await tx.get<string>('b').catch((error: Error & { code?: string }) => {
      if (error.code === undefined) assert.match(error.message, /interrupted a transaction function/)
      seen.push(error.code ?? 'interrupted')
    })
    if (value !== undefined) seen.push(value.slice(0, 3))
  })
  return seen
}

for (const kind of ['the process', 'a client']) {
  const start = async (t: TestContext, config: Config = {}) => {
    const { node, client } = await listening(t, { config: { timeoutMs: 60_000, ...config } })
    const db: Store = kind === 'a client' ? await client() : node
    const writeBoth = (value: string) => node.putMany(['a', 'b'].map((key) => ({ key, value })))
    await writeBoth('old')
    return { node, db, writeBoth }
  }

  test(`in ${kind}, old values count as used memory until the function ends, however it ends`, async (t) => {
    const { node, db, writeBoth } = await start(t)
    const endings: ((tx: Transaction) => unknown)[] = [() => {}, (tx) => tx.put('c', 1), () => assert.fail()]
    await writeBoth(large('x'))
    const before = await usedBytes(node)
    for (const end of endings) {
      let keptBytes = 0
      const running = db.txn(async (tx) => {
        await tx.get('quiet')
        for (const letter of 'xyz') await writeBoth(large(letter))
        keptBytes = (await usedBytes(node)) - before
        return end(tx)
      })
      await running.catch(() => undefined)
      assert.ok(keptBytes > 200 * KiB && keptBytes < 210 * KiB, `${keptBytes} bytes`)
      await until('the old values are freed', async () => (await usedBytes(node)) < before + 10 * KiB)
    }
  })

  test(`in ${kind}, overlapping functions each read their own moment`, async (t) => {
    const { node, db } = await start(t)
    const below = seededIntegers(1)
    const keys = ['k0', 'k1', 'k2', 'k3', 'k4', 'k5']
    const finishers: (() => Promise<void>)[] = []
    for (let step = 1; step <= 80; step++) {
      const key = keys[below(keys.length)]!
      await (below(3) === 0 ? node.delete(key) : node.put(key, step))
      const expected = await node.getMany(keys)
      const [began, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
      const running = db.txn(async (tx) => {
        await tx.get('a')
        began.resolve()
        await resumed.promise
        return tx.getMany(keys)
      })
      await began.promise
      await node.put('a', step)
      finishers.push(async () => {
        resumed.resolve()
        assert.deepEqual(await running, expected)
      })
      if (below(3) > 0) await finishers.splice(below(finishers.length), 1)[0]!()
    }
    for (const finish of finishers) await finish()
  })

  test(`in ${kind}, compactHistory drops the old values`, async (t) => {
    const { node, db, writeBoth } = await start(t, { plugins: { 'event-stream': true } })
    const seen = await readAcross(db, () => writeBoth('new').then(() => node.compactHistory()))
    assert.deepEqual(seen, ['interrupted', 'new'])
  })

  for (const limits of [{ iteratorBytes: 1024 * KiB }, { memoryBytes: 2048 * KiB }]) {
    test(`in ${kind}, old values are dropped beyond ${Object.keys(limits)[0]}`, async (t) => {
      const { node, db, writeBoth } = await start(t, { limits })
      const fill = async (letter: string): Promise<void> => {
        for (let n = 0; n < 15; n++) await node.put(`large/${n}`, large(letter))
      }
      await fill('x')
      assert.deepEqual(await readAcross(db, () => writeBoth('new').then(() => fill('y'))), [
        'interrupted',
        'new',
      ])
    })
  }

  test(`in ${kind}, old values give way to other callers' writes`, async (t) => {
    const { node, db, writeBoth } = await start(t, { limits: { memoryBytes: 2048 * KiB } })
    for (let n = 0; n < 15; n++) await node.put(`old/${n}`, large('x'))
    const seen = await readAcross(db, async () => {
      await writeBoth('new')
      for (let n = 0; n < 15; n++) await node.delete(`old/${n}`)
      for (let n = 0; n < 15; n++) await node.put(`new/${n}`, large('y'))
    })
    assert.deepEqual(seen, ['interrupted', 'new'])
  })

  test(`in ${kind}, a full store has room again after a small deletion`, async (t) => {
    const { node, db } = await start(t, { limits: { memoryBytes: 2048 * KiB } })
    const value = 'x'.repeat(10 * KiB)
    let isFull = false
    for (let n = 0; !isFull; n++) await node.put(`old/${n}`, value).catch(() => (isFull = true))
    await readAcross(db, () => node.delete('old/0').then(() => node.put('new/0', value)))
    assert.equal(await node.get('new/0'), value)
  })

  test(`in ${kind}, the room of old values is free as soon as the function has ended`, async (t) => {
    const { node, db } = await start(t, { limits: { memoryBytes: 2048 * KiB } })
    const keys: string[] = []
    const add = (key: string) =>
      node.put(key, large('x')).then(
        () => keys.push(key),
        () => 0,
      )
    while (await add(`old/${keys.length}`));
    await readAcross(db, () => node.deleteMany(keys).then(() => node.status()))
    await node.put('new', large('y').repeat(2))
    assert.equal((await node.get<string>('new'))?.length, 200 * KiB)
  })

  test(`in ${kind}, old values cause no warning that the store is full`, async (t) => {
    const { node, db } = await start(t, { limits: { memoryBytes: 2048 * KiB } })
    const fill = (letter: string) =>
      node.putMany(Array.from({ length: 9 }, (_, n) => ({ key: `large/${n}`, value: large(letter) })))
    await fill('x')
    const before = await node.status()
    let during = before
    await readAcross(db, async () => (during = await fill('y').then(() => node.status())))
    assert.ok(during.memory.usedBytes > 1800 * KiB)
    assert.deepEqual(during.unsafe, before.unsafe)
  })

  test(`in ${kind}, old values do not evict the items of a cache`, async (t) => {
    const { node, db } = await start(t, { limits: { memoryBytes: 4096 * KiB }, plugins: { cache: true } })
    const fill = async (letter: string): Promise<void> => {
      for (let n = 0; n < 17; n++) await node.put(`large/${n}`, large(letter))
    }
    const cache = node.cache('pages', { ttl: 3600 })
    const names = Array.from({ length: 70 }, (_, n) => `page/${n}`)
    await fill('x')
    await readAcross(db, async () => {
      await fill('y')
      for (const name of names) await cache.set(name, 'p'.repeat(10 * KiB))
    })
    const items = await Promise.all(names.map((name) => cache.get(name)))
    assert.equal(items.filter((item) => item !== undefined).length, names.length)
  })

  test(`in ${kind}, a write that cannot fit anyway leaves the old values`, async (t) => {
    const { node, db, writeBoth } = await start(t, { limits: { memoryBytes: 1024 * KiB } })
    await writeBoth(large('x'))
    const tooMany = Array.from({ length: 15 }, (_, n) => ({ key: `new/${n}`, value: large('z') }))
    const seen = await readAcross(db, async () => {
      await writeBoth(large('y'))
      await assert.rejects(node.putMany(tooMany), { code: 'MEMORY_FULL' })
    })
    assert.deepEqual(seen, ['xxx'])
  })

  test(`in ${kind}, old values do not keep an index from being created`, async (t) => {
    const { node, db } = await start(t, { limits: { memoryBytes: 2048 * KiB }, plugins: { query: true } })
    await node.putMany(Array.from({ length: 400 }, (_, n) => ({ key: `u/${n}`, value: `${n}`.padEnd(400) })))
    let isFull = false
    for (let n = 0; !isFull; n++) await node.put(`old/${n}`, large('x')).catch(() => (isFull = true))
    await readAcross(db, async () => {
      await node.deleteWhere({ prefix: 'old/' })
      await node.indexes.create({ name: 'text', prefix: 'u/', path: [] })
    })
    assert.equal((await node.indexes.list()).length, 1)
  })

  test(`in ${kind}, a full store still keeps a few old values`, async (t) => {
    const { node, db, writeBoth } = await start(t, { limits: { memoryBytes: 1024 * KiB } })
    let count = 0
    for (const bytes of [100 * KiB, 10 * KiB, KiB, 1]) {
      let isFull = false
      while (!isFull) await node.put(`filler/${count++}`, 'x'.repeat(bytes)).catch(() => (isFull = true))
    }
    assert.deepEqual(await readAcross(db, () => writeBoth('new').then(() => node.status())), ['old'])
  })

  test(`in ${kind}, a function that only reads ends, although it was called beside a write`, async (t) => {
    const { db, writeBoth } = await start(t)
    let runs = 0
    void db.put('unrelated', 1)
    const [a, b] = await db.txn(async (tx) => {
      assert.ok(++runs <= 3)
      const first = await tx.get('a')
      await db.put('unrelated', 2)
      await writeBoth(`run ${runs}`)
      return [first, await tx.get('b')]
    })
    assert.equal(a, b)
  })

  test(`in ${kind}, an old value does not hide the write that minRevision asks for`, async (t) => {
    const { db, writeBoth } = await start(t)
    let runs = 0
    const seen = await db.txn(async (tx) => {
      await tx.get('a')
      const minRevision = ++runs === 1 ? (await writeBoth('new'))[0]!.revision : 0
      return (tx as Pick<Store, 'get'>).get('b', { minRevision })
    })
    assert.equal(seen, 'new')
  })
}

test('two clients that number their runs alike do not share a snapshot, and a closed client leaves none', async (t) => {
  const { node, client } = await listening(t, { config: { timeoutMs: 60_000 } })
  const [first, second] = [await client(), await client()]
  const writeBoth = (value: string) => node.putMany(['a', 'b'].map((key) => ({ key, value })))
  await writeBoth(large('x'))
  const seen = await readAcross(first, async () => {
    await writeBoth(large('y'))
    assert.deepEqual(await readAcross(second, () => writeBoth(large('z'))), ['yyy'])
  })
  assert.deepEqual(seen, ['xxx'])

  await until('the old values are freed', async () => (await usedBytes(node)) < 300 * KiB)
  const ended = Promise.withResolvers<void>()
  const changed = Promise.withResolvers<void>()
  const running = readAcross(first, () =>
    writeBoth(large('w')).then(() => (changed.resolve(), ended.promise)),
  )
  await changed.promise
  await (first as unknown as { [DISCONNECT](): Promise<void> })[DISCONNECT]()
  await until('the old values are freed', async () => (await usedBytes(node)) < 300 * KiB)
  ended.resolve()
  await running.catch(() => undefined)
})

test('a snapshot has a key whose renewal was still on its way to the disk, and lacks one that has expired', async (t) => {
  const db = await open({ storage: { dir: await temporary(t) }, log: { level: 'silent' }, timeoutMs: 60_000 })
  atEnd(t, () => db.close())
  for (const isRenewed of [true, false]) {
    await db.put('lease', 'held', { ttl: 0.1 })
    const endMs = performance.now() + 105
    let renewal: Promise<{ touched: boolean }> | undefined
    const seen = await db.txn(async (tx) => {
      renewal = isRenewed ? db.touch('lease', 600) : undefined
      await new Promise(setImmediate)
      // Block the process, so that the snapshot begins after the deadline, but before the next write is applied.
      while (performance.now() < endMs);
      await tx.get('a')
      await db.put('a', isRenewed)
      return tx.get('lease')
    })
    assert.equal(seen, (await renewal)?.touched === true ? 'held' : undefined)
  }
})
