// An operation that writes must declare `touches`. Its author sees the lines to add wherever the plugin is loaded.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { launch } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { pluginOf } from './surfaces.ts'

const SELL = {
  summary: 'Sell',
  input: { note: { type: 'string', optional: true }, item: { type: 'string' } },
  access: 'store',
  effect: 'write',
}
const LINES = [
  'touches: (input) => [{ key: input.item }],',
  "touches: (input) => [{ space: 'shop', key: input.item }],",
  "touches: 'all',",
  'timeoutMs: 60_000,',
  'stream: true,',
]

const define = (fields: object): unknown => pluginOf({ sell: { ...SELL, run() {}, ...fields } }, 'shop')

const linesToAdd = (text: string): string[] =>
  text.split('\n').flatMap((line) => /^ +((?:touches|timeoutMs|stream): .*)$/.exec(line)?.[1] ?? [])

test('open(), start and doctor show each line whole', async (t) => {
  const cwd = await temporary(t)
  const plugin = join(cwd, 'shop.mjs')
  const operations = `{ sell: { ...${JSON.stringify(SELL)}, run() {} } }`
  await writeFile(
    plugin,
    `export default { name: 'shop', version: '1.0.0', apiVersion: 1, setup() {}, operations: ${operations} }`,
  )
  const config = { storage: 'memory', use: [plugin], plugins: { shop: true } } as const
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
  await assert.rejects(open(config as never), ({ code, message }: Error & { code: string }) => {
    assert.deepEqual([code, linesToAdd(message)], ['PLUGIN_INVALID', LINES])
    return message.includes('operations.sell.touches: found undefined')
  })
  for (const args of [['start'], ['doctor', '-o', 'table']]) {
    const { code, stdout, stderr } = await launch(t, args, { cwd }).ended
    assert.notEqual(code, 0)
    assert.deepEqual(linesToAdd(stdout + stderr), LINES)
  }
})

test('each of the lines makes the definition valid', () => {
  for (const fields of [{ touches: () => [] }, { touches: 'all' }, { timeoutMs: 60_000 }, { stream: true }])
    define(fields)
})

test('the lines name no input field unless one is a required string', () => {
  assert.throws(() => define({ input: { n: { type: 'integer' } } }), {
    message: /\(\) => \[\{ key: 'some\/key'/,
  })
})

test('an unknown order says what the default does, and a long operation is told to drop its touches', () => {
  for (const order of ['exclusive', () => 'pipelined'])
    assert.throws(() => define({ touches: 'all', order }), {
      code: 'PLUGIN_INVALID',
      message: /sell\.order: .* or no such field\. Without it, /,
    })
  assert.throws(() => define({ touches: 'all', timeoutMs: 1 }), {
    message: /sell\.touches: .* no such field\./,
  })
})
