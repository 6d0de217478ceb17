// Random queries over random values of all types have the same results as a naive evaluation. SEED=n repeats
// one run.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { NewIndex } from '../../../plugins/query/index.ts'
import { fileNode } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { type Prepare, agrees } from './differential.ts'

const plain: Prepare = (t, dir) =>
  fileNode(t, dir, { storage: { dir: join(dir, 'data'), fsync: 'never' }, plugins: { query: true } })

for (const seed of seeds(2)) {
  test(`seed ${seed}: in key order`, async (t) => {
    const { matches } = await agrees(t, seed, plain)
    assert.ok(matches > 1000, `the queries have found ${matches} entries`)
  })
}

const INDEXES: readonly NewIndex[] = [
  { name: 'x', path: 'x' },
  { name: 'x,y', paths: ['x', 'y'] },
  { name: 'y', path: 'y' },
  { name: 'items', path: 'y', multi: true },
  { name: 'x.y', path: ['x', 'y'] },
  { name: 'value', path: [] },
  { name: 'a/', prefix: 'a/', path: ['a.b'] },
]

for (const seed of seeds(2)) {
  test(`seed ${seed}: with indexes`, async (t) => {
    const { indexes } = await agrees(t, seed, async (each, dir) => {
      const db = await plain(each, dir)
      for (const index of INDEXES) await db.indexes.create(index)
      return db
    })
    assert.ok(indexes.size > 4, `only ${[...indexes].join(', ')} were used`)
  })
}
