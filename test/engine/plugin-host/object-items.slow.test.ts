// An array of objects in the input of an operation.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { seats } from '../../support/fixtures/operations/seats.ts'
import { fails } from '../../support/outcome.ts'
import { call, declared, pluginOf, surfaces } from './surfaces.ts'

test('an array of objects is passed and checked on every surface', async (t) => {
  const module = new URL('../../support/fixtures/operations/seats.ts', import.meta.url)
  const { db, byDirectory, byUrl, api, concord } = await surfaces(t, module, seats as never)
  const post = (body: object) => api.call('POST', '/api/v1/book-seats', { body })
  const input = { wanted: [{ row: 1 }, { row: 2, note: new Date(0) }] }
  const json = { wanted: [{ row: 1 }, { row: 2, note: { $date: '1970-01-01T00:00:00.000Z' } }] }
  const stores = [db, byDirectory, byUrl]
  for (const store of stores) assert.deepEqual(await call(store, 'bookSeats', input), input)
  assert.deepEqual((await post(json)).body.data, json)
  const typed = await concord(['book-seats', ...json.wanted.map((one) => JSON.stringify(one))])
  assert.deepEqual(JSON.parse(typed.stdout), json)

  for (const [wanted, message] of [
    [{ row: 1 }, /wanted: found .*, expected an array of objects/],
    [[null], /wanted\[0\]: found null, expected an object/],
    [[{}], /wanted\[0\]\.row: found/],
    [[{ row: 1 }, { row: 0 }], /wanted\[1\]\.row: found .*0, expected a whole number from 1/],
    [[{ row: 1, nose: 1 }], /found "wanted\[0\]\.nose"; it takes row, note/],
  ] as const) {
    for (const store of stores) await fails(call(store, 'bookSeats', { wanted }), 'INVALID_ARGUMENT', message)
    assert.equal((await post({ wanted })).status, 400)
  }
})

test('a wrong declaration of objects is refused with its path', () => {
  for (const [items, message] of [
    [{}, /items\.fields: found/],
    [{ properties: {} }, /unknown field .*items\.properties/],
    [{ fields: { row: { type: 'int' } } }, /items\.fields\.row\.type/],
    [{ fields: { row: { type: 'integer', default: 1 } } }, /items\.fields\.row: .*without `default`/],
  ] as const) {
    const input = { wanted: { type: 'array', items: { type: 'object', ...items } } }
    assert.throws(() => pluginOf({ hello: declared({ input }) }), { code: 'PLUGIN_INVALID', message })
  }
})
