/** How much work the reads of a transaction function cause on the node, and what a client's reads see. */
import assert from 'node:assert/strict'
import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { listening } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

const keys = Array.from({ length: 20 }, (_, n) => `key ${n}`)

async function countingStore(t: TestContext, kind: string, onRequest = (_keys: number) => {}) {
  const counts = { values: 0, requests: 0 }
  const counter = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks }) {
      hooks.read.tap((value) => (counts.values++, value))
      hooks.authorize.tap(({ operation, access }) => {
        if (operation !== 'txn' || access.length === 0) return
        counts.requests++
        onRequest(access.length)
      })
    },
  })
  const { node, client } = await listening(t, {
    config: { use: [counter], plugins: { counter: true } } as Config,
  })
  const db: Store = kind === 'a client' ? await client() : node
  await node.putMany(keys.map((key) => ({ key, value: key })))
  counts.values = 0
  return { node, db, counts }
}

for (const kind of ['the process', 'a client']) {
  test(`in ${kind}, a loop of reads decodes each value once`, async (t) => {
    const { db, counts } = await countingStore(t, kind)
    await db.txn(async (tx) => {
      for (const key of keys) assert.equal(await tx.get(key), key)
    })
    assert.deepEqual(counts, { values: keys.length, requests: keys.length })
  })

  test(`in ${kind}, a long loop does not name all earlier keys in every read, even beside other writes`, async (t) => {
    let named = 0
    const { node, db } = await countingStore(t, kind, (count) => void (named += count))
    const many = Array.from({ length: 200 }, (_, n) => `many ${n}`)
    await node.putMany(many.map((key) => ({ key, value: key })))
    await db.txn(async (tx) => {
      for (const key of many) {
        assert.equal(await tx.get(key), key)
        await node.increment('other')
      }
    })
    assert.ok(named < 5 * many.length, `${named} keys were named`)
  })

  test(`in ${kind}, reads that wait together are one request`, async (t) => {
    const { db, counts } = await countingStore(t, kind)
    assert.deepEqual(await db.txn((tx) => Promise.all(keys.map((key) => tx.get(key)))), keys)
    assert.deepEqual(counts, { values: keys.length, requests: 1 })
  })

  test(`in ${kind}, a stale run decodes no value more than twice`, async (t) => {
    const { node, db, counts } = await countingStore(t, kind)
    await db.txn(async (tx) => {
      for (const key of keys) {
        assert.equal(await tx.get(key), key)
        if (key === keys[5]) await node.put(keys[2]!, 'changed')
      }
    })
    assert.ok(counts.values <= 2 * keys.length, `${counts.values} values were decoded`)
  })
}

test('a client that reads more keys than a batch has is refused, even if none of them changes', async (t) => {
  const { db } = await countingStore(t, 'a client')
  const loop = db.txn(async (tx) => {
    await tx.getMany(Array.from({ length: 499 }, (_, n) => `absent ${n}`))
    for (const key of keys) await tx.get(key)
  })
  await assert.rejects(loop, { code: 'BATCH_TOO_LARGE' })
})

test("a changed key does not make a client's transaction too large", async (t) => {
  const { node, db } = await countingStore(t, 'a client')
  let runs = 0
  const first = await db.txn(async (tx) => {
    const [value] = await tx.getMany(keys)
    if (++runs === 1) await node.put(keys[0]!, 'changed')
    await tx.getMany(Array.from({ length: 495 }, (_, n) => `absent ${n}`))
    return value
  })
  assert.deepEqual([first, runs], [keys[0], 1])
})

const writeBoth = (store: Store, value: string) => store.putMany(['a', 'b'].map((key) => ({ key, value })))

/** Connects to a store whose keys `a` and `b` are `lost`. `loseWrite` sets them back to `old`, and returns the new node. */
async function losingStore(t: TestContext): Promise<{ db: Store; loseWrite: () => Promise<Store> }> {
  const [dir, copy] = [await temporary(t), await temporary(t)]
  const first = await fileNode(t, dir)
  await writeBoth(first, 'old')
  await first.close()
  await cp(dir, copy, { recursive: true })
  const node = await fileNode(t, dir)
  await writeBoth(node, 'lost')
  const db = await connect(join(dir, 'data'), { lazy: true })
  atEnd(t, () => db.close())
  const loseWrite = async (): Promise<Store> => {
    await node.close()
    await rm(join(dir, 'data'), { recursive: true })
    await cp(copy, dir, { recursive: true })
    return fileNode(t, dir)
  }
  return { db, loseWrite }
}

for (const isReused of [false, true]) {
  test(`a client's run sees one moment although the store loses a write${isReused ? ' and reuses its revision' : ''}`, async (t) => {
    const { db, loseWrite } = await losingStore(t)
    const seen = await db.txn(
      async (tx) => {
        const a = await tx.get('a')
        if (a === 'lost') {
          const node = await loseWrite()
          if (isReused) await writeBoth(node, 'new')
        }
        return [a, await tx.get('b')]
      },
      { timeoutMs: 60_000 },
    )
    assert.deepEqual(seen, isReused ? ['new', 'new'] : ['old', 'old'])
  })
}

test('a client does not commit what it has derived from a lost write', async (t) => {
  const { db, loseWrite } = await losingStore(t)
  await db.txn(
    async (tx) => {
      const a = await tx.get<string>('a')
      if (a === 'lost') {
        await writeBoth(await loseWrite(), 'new')
        // This read waits until the client has reconnected.
        await db.get('b', { timeoutMs: 60_000 })
      }
      tx.put('copy', a!)
    },
    { timeoutMs: 60_000 },
  )
  assert.equal(await db.get('copy'), 'new')
})
