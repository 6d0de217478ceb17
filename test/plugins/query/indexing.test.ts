// A call of `create` waits for the index with its name, even if that is another one by now.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Indexing } from '../../../plugins/query/indexes/indexing.ts'
import { cheapest, inOrder } from '../../../plugins/query/indexes/look-up.ts'
import { ManualClock } from '../../support/clock.ts'

test('create waits for an index that replaces the one being built', async () => {
  const index = { name: 'mail', prefix: '', paths: [['mail']], unique: false, multi: false, isReady: true }
  let all = [index]
  const building = Promise.withResolvers<void>()
  const built = Promise.withResolvers<void>()
  const ctx = {
    onReady: () => {},
    reports: () => {},
    onDrain: () => {},
    signal: new AbortController().signal,
    clock: new ManualClock(),
    slice: {
      indexes: {
        list: () => all,
        build: () => (building.resolve(), built.promise),
        checkValues: async () => {},
      },
      propose: async (command: { readonly do: string }) => {
        if (command.do === 'create') return { state: 'created' }
        all = all.map((one) => ({ ...one, isReady: true }))
        return { state: 'ready' }
      },
    },
  }
  const indexing = new Indexing(ctx as never, [])
  const by = { propose: ctx.slice.propose, mayRead: () => true } as never
  const first = indexing.create(by, { name: 'mail', path: 'mail' })
  await building.promise
  all = [{ ...index, unique: true, isReady: false }]
  const second = indexing.create(by, { name: 'mail', path: 'mail', unique: true })
  // Nothing of the first one is left to build.
  built.resolve(undefined)
  await Promise.all([first, second])
  assert.equal(all[0]!.isReady, true)
})

test('a look-up carries the definition, since names can be reused', () => {
  const index = { name: 'mail', prefix: '', paths: [['mail']], unique: false, multi: false, isReady: true }
  const indexes = { list: () => [index], count: () => 1, countKeys: () => 9, build: async () => {} }
  const wanted = { where: { path: 'mail', eq: 'it' }, prefix: '', keys: 9 }
  assert.equal(cheapest(indexes, wanted)!.definition, index)
  const sorting = { names: ['mail'], isDescending: false, start: undefined }
  assert.equal(inOrder(indexes, sorting, wanted)!.definition, index)
})
