// Every write operation compresses values that are large enough, and reading returns the written value.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { type Store, type Value, connect } from '../../../runtime/index.ts'
import { api } from '../../support/http-api.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { LARGE, MEDIUM, measured, noise, rows } from './values.ts'

/** Each operation writes the value to `key`. */
const WAYS: Readonly<Record<string, (db: Store, key: string, value: Value) => Promise<unknown>>> = {
  put: (db, key, value) => db.put(key, value, { ttl: 1000 }),
  putMany: (db, key, value) =>
    db.putMany([
      { key: `${key}/1`, value: 7 },
      { key, value, ttl: 1000 },
      { key: `${key}/2`, value: 'small' },
    ]),
  'putIf, absent': (db, key, value) => db.putIf(key, value, { ifAbsent: true }),
  'putIf, expected': async (db, key, value) => {
    await db.put(key, [...rows(400)])
    const done = await db.putIf(key, value, { expected: rows(400) })
    assert.ok(done.ok)
  },
  'a transaction as a function': (db, key, value) =>
    db.txn(async (tx) => {
      assert.equal(await tx.get(key), undefined)
      tx.put(key, value)
      await tx.increment(`${key}/n`)
    }),
  'a transaction as data': (db, key, value) =>
    db.txn({
      compare: [{ key, revision: 0 }],
      success: [
        { op: 'increment', key: `${key}/n` },
        { op: 'get', key },
        { op: 'put', key, value },
      ],
      failure: [{ op: 'put', key: `${key}/failed`, value: LARGE }],
    }),
}

async function assertCompressed(db: Store, bytes: ReadonlyMap<string, number>): Promise<void> {
  for (const [way, write] of Object.entries(WAYS)) {
    for (const [size, value, most] of [
      ['medium', MEDIUM, 2500],
      ['large', LARGE, 40_000],
    ] as const) {
      const key = `${way}, ${size}`
      await write(db, key, value)
      assert.deepEqual(await db.get(key), value, key)
      assert.ok(bytes.get(key)! < most, `${key} takes ${bytes.get(key)} bytes`)
    }
  }
}

describe('values are stored compressed', () => {
  test('by every call of the application', async (t) => {
    const { bytes, config } = measured(true)
    const db = await memoryNode(t, config)
    await assertCompressed(db, bytes)
    const { reports } = await db.status()
    assert.partialDeepStrictEqual(reports['compression'], { incompressible: 0, skipped: 0 })
  })

  test('by every call of a client', async (t) => {
    const dir = await temporary(t)
    const { bytes, config } = measured(true)
    await fileNode(t, dir, config)
    const client = await connect(join(dir, 'data'))
    atEnd(t, () => client.close())
    await assertCompressed(client, bytes)
    await client.put('plain', MEDIUM, { compress: false })
    assert.ok(bytes.get('plain')! > 5000)
  })

  test('over HTTP', async (t) => {
    const { bytes, config } = measured(true)
    const { call } = await api(t, {}, config)
    const put = (key: string, value: unknown, query = '') =>
      call('PUT', `/api/v1/kv/${key}${query}`, { body: { value } })
    assert.equal((await put('a', MEDIUM)).status, 200)
    assert.equal((await put('b', LARGE)).status, 200)
    assert.equal((await put('c', MEDIUM, '?compress=false')).status, 200)
    assert.ok(bytes.get('a')! < 2500 && bytes.get('b')! < 40_000 && bytes.get('c')! > 5000)
    assert.deepEqual((await call('GET', '/api/v1/kv/b')).body.data.value, LARGE)
  })

  test('with tokens, whose permissions are checked again when a write is applied', async (t) => {
    const { bytes, config } = measured(true, { plugins: { auth: true } })
    const db = await memoryNode(t, config)
    const { token } = await db.plugin('auth').bootstrap()
    await assertCompressed(db.with({ token }), bytes)
  })
})

describe('values are stored unchanged', () => {
  test('if they are numbers, bigints or small, or would not become smaller', async (t) => {
    const { bytes, config } = measured({ threshold: 64 })
    const db = await memoryNode(t, config)
    const values = {
      number: 12_345.678,
      bigint: 2n ** 4000n,
      null: null,
      small: 'x'.repeat(60),
      noise: noise(1000),
      'much noise': noise(50_000),
    }
    for (const [key, value] of Object.entries(values)) {
      await db.put(key, value)
      const compressed = bytes.get(key)
      await db.put(key, value, { compress: false })
      assert.equal(compressed, bytes.get(key), key)
      assert.deepEqual(await db.get(key), value, key)
    }
    await db.increment('number', { by: 1 })
    const { reports } = await db.status()
    assert.partialDeepStrictEqual(reports['compression'], { compressed: 0, incompressible: 2 })
  })

  test('or compressed as the option `compress` of a call says, whatever their size; only true and false are valid', async (t) => {
    const { bytes, config } = measured(true)
    const db = await memoryNode(t, config)
    const small = 'small '.repeat(20)
    await db.put('plain', small)
    await db.put('forced', small, { compress: true })
    await db.putMany([{ key: 'many', value: small }], { compress: true })
    assert.ok(bytes.get('forced')! < 40 && bytes.get('many')! < 40 && bytes.get('plain')! > 120)
    await db.with({ compress: false }).put('left', MEDIUM)
    await db.put('left', MEDIUM, { compress: false })
    assert.ok(bytes.get('left')! > 5000)
    assert.deepEqual(await db.getMany(['plain', 'forced', 'many']), [small, small, small])
    for (const compress of ['yes', 1, null]) {
      const error = await rejection(db.put('a', 1, { compress } as never))
      assert.match(error.message, /^compress: found .*, expected true or false \(key "a"\)$/)
      assert.equal(error.code, 'INVALID_OPTION')
    }
  })

  test('without the plugin, whose option is refused with its name', async (t) => {
    const db = await memoryNode(t)
    const error = await rejection(db.put('a', 1, { compress: true }))
    assert.equal(error.code, 'INVALID_OPTION')
    assert.match(error.message, /plugins: \{ "compression": true \}/)
  })
})

describe('while a large value is being compressed', () => {
  test('orders later writes to its key, and delays no other key', async (t) => {
    const db = await memoryNode(t, { plugins: { compression: true } })
    const calls = [
      db.put('a', LARGE),
      db.put('a', 'second'),
      db.putMany([
        { key: 'a', value: 'third' },
        { key: 'b', value: 1 },
      ]),
      db.put('a', [LARGE, 'fourth']),
      db.delete('a'),
      db.put('c', 'not in its way'),
    ]
    const revisions = (await Promise.all(calls)).map((done) => [done].flat()[0]!.revision)
    const [other] = revisions.splice(5, 1)
    assert.deepEqual(
      revisions,
      revisions.toSorted((a, b) => a - b),
    )
    assert.ok(other! < revisions[0]!, 'the key c was written first')
    assert.equal(await db.get('a'), undefined)
  })

  test('its object may be changed, and the call may be aborted', async (t) => {
    const db = await memoryNode(t, { plugins: { compression: true } })
    const value = rows(10_000)
    const written = db.put('a', value)
    value.length = 0
    await written
    assert.equal((await db.get<unknown[]>('a'))!.length, 10_000)
    const leaving = new AbortController()
    const left = db.put('a', LARGE.slice(1), { signal: leaving.signal })
    leaving.abort(new Error('no longer wanted'))
    assert.equal((await rejection(left)).name, 'AbortError')
    await db.put('a', 'after')
    assert.equal(await db.get('a'), 'after')
  })

  test('its events are emitted once, and show whether the value was compressed', async (t) => {
    const { puts, config } = measured(true)
    const db = await memoryNode(t, config)
    await db.put('large', LARGE)
    await db.put('medium', MEDIUM)
    await db.put('small', 1)
    await db.put('noise', noise(50_000))
    const leaving = new AbortController()
    const left = db.put('left', LARGE, { signal: leaving.signal })
    leaving.abort()
    await rejection(left)
    assert.deepEqual(
      puts.map(({ key, compressed, result }) => [key, compressed, result]),
      [
        ['large', true, 'ok'],
        ['medium', true, 'ok'],
        ['small', false, 'ok'],
        ['noise', false, 'ok'],
        ['left', false, 'error'],
      ],
    )
  })
})
