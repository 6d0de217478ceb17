// What a user types arrives as it was typed, and is not taken for a number, a flag or two words.

import assert from 'node:assert/strict'
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { open } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { needs } from '../../support/features.ts'
import { asNobody } from '../../support/unprivileged.ts'

const shop = definePlugin({
  name: 'shop',
  version: '1.0.0',
  apiVersion: 1,
  setup: () => ({}),
  operations: (operation) => ({
    'shop.echo': operation({
      summary: 'return the value',
      input: { value: { type: 'value' } },
      access: 'store',
      effect: 'read',
      run: (_, { value }) => ({ value }),
    }),
    'shop.orders': operation({
      summary: 'follow the orders in a state',
      input: {
        state: { type: 'string', optional: true },
        after: { type: 'integer', optional: true },
        heartbeatMs: { type: 'integer', optional: true },
      },
      access: 'store',
      effect: 'read',
      stream: true,
      resumable: true,
      async *run(_, { state }) {
        yield { revision: 1, state }
        throw new Error('closed')
      },
    }),
  }),
})
const WITH_SHOP = { use: [shop], plugins: { shop: true } as never }

test('put refuses a number that would not come back as typed, until --type says what it is', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd)
  const run = commands(t, cwd)
  for (const text of ['1.10', '1234e56', '2.0', '-0', '0.12345678901234567890']) {
    const { code, stderr } = await run(['put', 'k', '--', text])
    assert.match(stderr, /^USAGE: VALUE: found .* would come back as the number .*--type text/)
    assert.equal(code, 2)
  }
  assert.match((await run(['put', 'k', '-'], { input: '1.10\n' })).stderr, /^USAGE: stdin: found 1\.10,/)
  assert.equal(await db.get('k'), undefined)

  await run(['put', 'text', '1.10', '--type', 'text'])
  await run(['put', 'number', '1.10', '--type', 'json'])
  await run(['put', 'line', '-'], { input: '1.5\n' })
  await run(['put', 'nested', '{"price":1.10}'])
  assert.deepEqual(await db.getMany(['text', 'number', 'line', 'nested']), ['1.10', 1.1, 1.5, { price: 1.1 }])
})

test("a plugin's verb refuses such a number too", async (t) => {
  const cwd = await temporary(t)
  await fileNode(t, cwd, WITH_SHOP)
  const run = commands(t, cwd)
  const { stderr } = await run(['shop', 'echo', '1.10'])
  assert.match(
    stderr,
    /^INVALID_ARGUMENT: value: found "1\.10", expected 1\.1 for the number, or .* for the text/,
  )
  assert.equal((await run(['shop', 'echo', '"1.10"'])).stdout, '{"value":"1.10"}\n')
  assert.equal((await run(['shop', 'echo', '1.1'])).stdout, '{"value":1.1}\n')
})

test("a plugin's watch gets its own option that is named like a flag of all watches", async (t) => {
  const cwd = await temporary(t)
  await fileNode(t, cwd, WITH_SHOP)
  const { stdout, stderr } = await commands(t, cwd)(['shop', 'orders', '--state', 'paid'])
  assert.match(stdout, /"state":"paid"/, stderr)
})

test('a path that contains the name of a flag does not count as that flag', async (t) => {
  const cwd = await temporary(t)
  const config = join('without --data flag', 'concord.config.json')
  mkdirSync(join(cwd, 'without --data flag'))
  const storage = { postgres: { url: 'postgres://app@/app?host=/no-such-directory' } }
  writeFileSync(join(cwd, config), JSON.stringify({ storage }))
  const { stderr } = await commands(t, cwd)(['start', '--config', config])
  assert.match(stderr, /CANNOT_CONNECT/)
})

test('the advice after a permission error quotes the directory', needs('file modes'), async (t) => {
  const cwd = await temporary(t)
  chmodSync(cwd, 0o755)
  mkdirSync(join(cwd, 'shop eu'), { mode: 0o555 })
  const dir = join(cwd, 'shop eu', 'data')
  // Loads the modules of a node, which the other user may not be allowed to read.
  await fileNode(t, cwd)
  await asNobody(() =>
    assert.rejects(open({ storage: { dir }, log: { level: 'silent' } }), {
      message: /mkdir -p ('.*shop eu\/data') && chown -R \d+ \1$/,
    }),
  )
})
