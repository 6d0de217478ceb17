import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkFields, invalidArgument } from '../../../core/base/arguments.ts'

test('invalidArgument names field, value and expectation', () => {
  assert.deepEqual(invalidArgument('limit', '5', 'a number').toJSON(), {
    code: 'INVALID_ARGUMENT',
    message: 'limit: found "5", expected a number',
    outcome: 'not-applied',
    retryable: false,
    details: { field: 'limit', expected: 'a number' },
  })
})

test('invalidArgument takes a prefix, a description and a hint', () => {
  const options = { prefix: 'watch', described: true, hint: ' Use a prefix.' }
  assert.equal(
    invalidArgument('keys', '9 keys', 'at most 8', options).message,
    'watch: keys: found 9 keys, expected at most 8. Use a prefix.',
  )
})

test('details follow the code unless they are given', () => {
  assert.deepEqual(invalidArgument('by', [], 'a number', { code: 'INVALID_OPTION' }).details, {
    option: 'by',
  })
  assert.deepEqual(invalidArgument('by', [], 'a number', { details: { at: 1 } }).details, { at: 1 })
  assert.equal(invalidArgument('by', [], 'a number', { details: null }).details, undefined)
})

test('checkFields rejects an unknown field with a suggestion', () => {
  checkFields({ key: 'a' }, ['key', 'ttl'], 'item')
  assert.throws(() => checkFields({ key: 'a', tll: 1 }, ['key', 'ttl'], 'item'), {
    code: 'INVALID_ARGUMENT',
    message: 'item: found "tll", expected only key, ttl. Did you mean "ttl"?',
    details: { field: 'item.tll' },
  })
  assert.throws(() => checkFields({ a: 1 }, [], 'item', { details: null }), { details: undefined })
  assert.throws(
    () => checkFields({ a: 1 }, [], 'item', { code: 'PLUGIN_INVALID', details: (name) => ({ name }) }),
    {
      code: 'PLUGIN_INVALID',
      message: 'item: found "a", expected no fields',
      details: { name: 'a' },
    },
  )
})
