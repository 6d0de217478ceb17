// Errors and log lines hide the credentials that their authors have quoted.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { ConcordError, definePlugin } from '../../../engine/plugin.ts'
import { memoryNode } from '../../support/node.ts'

const shown = (text: string): string => new ConcordError('INVALID_ARGUMENT', text).message

const HIDDEN: readonly (readonly [text: string, expected: string])[] = [
  ['Invalid proxy URL: http://ada:hun/ter@proxy:3128', 'Invalid proxy URL: http://[secret]@proxy:3128'],
  ['http://ada:12/hunter@proxy failed', 'http://[secret]@proxy failed'],
  ['http://ada:hun@t#er@proxy', 'http://[secret]@proxy'],
  ['http://ada:hun ter@proxy failed', 'http://[secret]@proxy failed'],
  ['found "https://hunter@git/a.git"', 'found "https://[secret]@git/a.git"'],
  ['http://a:1,redis://:hunter@b', 'http://a:1,redis://[secret]@b'],
  ['found "ada:hunter@proxy:3128"', 'found "[secret]@proxy:3128"'],
  ['http://ada.king:1815/hunter@proxy', 'http://[secret]@proxy'],
  ['ada:hunter@proxy:3128: refused', '[secret]@proxy:3128: refused'],
  ['https://a/b?v=1&X-Amz-Signature=hunter&w=2', 'https://a/b?v=1&X-Amz-Signature=[secret]&w=2'],
  ["host=db password='hun ter' port=1", 'host=db password=[secret] port=1'],
  [`found sk_concord_${'hunter'.repeat(8)}`, 'found sk_concord_[secret]'],
  ['a -----BEGIN EC PRIVATE KEY-----\nhunter\n-----END EC PRIVATE KEY----- b', 'a [secret] b'],
]

test('an error hides the credentials in its message', () => {
  for (const [text, expected] of HIDDEN)
    assert.deepEqual([shown(text), shown(expected)], [expected, expected])
})

test('an error keeps paths, keys and examples that only look like credentials', () => {
  for (const text of [
    'at file:///app/node_modules/@scope/name/index.js:1:2',
    'the key "user:ada@example.com" is missing',
    'https://example.com/users/ada@example.com?key=a&limit=1',
    'the key "session:ada@example.com:1700000000" is missing',
    'the key "orders:ada@example.com:2027:paid" is missing',
    'the key "images:app@sha256:4f5a" is missing',
    'GET http://127.0.0.1:4000/api/v1/kv/users/ada@example.com failed',
    'http://db:4000 did not answer ada@example.com',
    'expected postgres://user:password@host:port/database',
    'set CONCORD_PASSWORD=… or write sk_concord_ID.SECRET',
  ])
    assert.equal(shown(text), text)
})

test('hiding ends on megabytes of text that nearly match', () => {
  for (const piece of ['a:', '@', 'a:@a', '://', '://a:', ':1', '?', '&a', " password='", '"', 'sk_concord_'])
    assert.ok(shown(`@://${piece.repeat(300_000)}`).length <= 8192)
})

test('a log line hides credentials in its message, its fields and its errors', async (t) => {
  const lines: string[] = []
  const logger = pino({ level: 'warn', base: null }, { write: (line) => void lines.push(line) })
  const quoter = definePlugin({
    name: 'quoter',
    version: '1.0.0',
    apiVersion: 1,
    setup({ log }) {
      for (const [text] of HIDDEN)
        log.warn({ reason: text, err: new Error(text, { cause: new Error(text) }) }, `quoted: ${text}`)
    },
  })
  await memoryNode(t, { log: { logger }, use: [quoter], plugins: { quoter: true } as object })
  assert.equal(lines.filter((line) => line.includes('quoted: ')).length, HIDDEN.length)
  // The stack traces name the checkout, whose path may have these letters too.
  const checkout = new URL('../../../', import.meta.url).href
  assert.doesNotMatch(lines.join('').replaceAll(checkout, ''), /hun/)
})
