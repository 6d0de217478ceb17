// What the entry of a write says about its TTL and its compression.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'
import { all, audited, entriesOf, filesOf, inWords } from './log.ts'

const LARGE = 'x'.repeat(5000)

test('the entry of every write has its TTL, and whether a value was compressed', async (t) => {
  const { db, dir } = await audited(t, {}, { plugins: { compression: true } })
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  for (const store of [db, client]) {
    await store.put('a', 1, { ttl: 60 })
    await store.put('a', 1, { ttl: 90.5 })
    await store.put('a', LARGE, { ttl: 90.5 })
    await store.put('a', 1, { ttl: null })
    await store.putIf('a', LARGE, { condition: () => true, ttl: 70 })
    await store.touch('a', 80)
    await store.increment('n', { ttl: 100 })
    await store.putMany([{ key: 'a', value: LARGE }], { ttl: 110 })
    await store.putMany([60, 70].map((ttl) => ({ key: `k${ttl}`, value: 1, ttl })))
    await store.txn((tx) => tx.put('a', LARGE, { ttl: 120 }))
  }
  const expected = [
    'put true 60 -',
    'put true 90.5 -',
    'put true 90.5 true',
    'put - - -',
    'putIf true 70 true',
    'touch true 80 -',
    'increment true 100 -',
    'putMany true 110 true',
    'putMany true - -',
    'txn true 120 true',
  ]
  const found = inWords(await entriesOf(db), 'operation', 'has_ttl', 'ttl_seconds', 'compressed')
  assert.deepEqual(found, [...expected, ...expected])
  const csv = (await all(db.audit.export({ format: 'csv', operation: 'txn' }))).join('')
  assert.match(
    csv,
    /,hash,ttl_seconds,compressed,prefix,prefix_hash,dry_run,unchanged,token_name\r\n.*,120,'true,,,,,\r\n/,
  )
})

test('the hash chain covers the TTL and the compression', async (t) => {
  const { db, log } = await audited(t, {}, { plugins: { compression: true } })
  await db.put('a', LARGE, { ttl: 60 })
  assert.equal((await db.audit.verify()).result, 'intact')
  const [[name, text] = assert.fail()] = await filesOf(log)
  for (const [field, forged] of [
    ['"ttl_seconds":60', '"ttl_seconds":61'],
    ['"compressed":true', '"compressed":null'],
  ] as const) {
    await writeFile(join(log, name), text.replace(field, forged))
    assert.equal((await db.audit.verify()).result, 'altered', forged)
  }
})
