// A mistake in a config never shows a secret: not in the message, the stack, the details or a cause.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { builtins } from '../../../plugins/index.ts'
import { loadConfig } from '../../../runtime/config/index.ts'
import { connect } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { project } from './project.ts'

const SECRET = 'Zq7xKw9mPv2RtY5uLb8n'
const BROKEN_JSON = `{\n  "key": ${SECRET}\n}`

function assertHidden(error: unknown): void {
  const everything = inspect(error, { depth: null, showHidden: true, maxStringLength: null })
  assert.ok(!everything.includes(SECRET.slice(1, 5)), everything)
}

const mistakes: readonly (readonly [extension: string, text: string, expected: RegExp])[] = [
  ['yaml', `cluster:\n  secret: ${SECRET}\n name: a\n`, /bad indentation of a mapping entry \(line 3:2\)/],
  ['yaml', `key: *${SECRET}`, /\(line 1\)\. Put it in quotes/],
  ['yaml', `key: ${SECRET}\nschedule: */30 * * * *\nlevel: 1`, /\(line 2\)\. Put it in quotes/],
  ['yaml', `key: ${SECRET}\n\nschedule: * * * * *\nlevel: 1`, /\(line 3\)\. Put it in quotes/],
  ['yaml', `backup: { key: ${SECRET}, schedule: @daily }`, /begins with .*@.* \(line 1\)/],
  [
    'yaml',
    `a: &base { key: ${SECRET} }\nb:\n  c: 1\n d: *base`,
    /bad indentation of a mapping entry \(line 4:2\)/,
  ],
  ['yaml', `key: !${SECRET}`, /unknown scalar tag \(line 1:\d+\)/],
  ['yaml', `key: !${SECRET}!a b`, /undeclared tag handle \(line 1:\d+\)/],
  ['yaml', `key=${SECRET}`, /holds a text of 24 characters/],
  ['json', BROKEN_JSON, /Unexpected token 'Z' \(line 2:10\)/],
  ['json', `{ "key": "${SECRET}", }`, /\(line 1:34\)\. Remove the comma/],
  ['json', `{ "key": "${SECRET}", "b":`, /Unexpected end of JSON input \(line 1:38\)/],
  ['ts', `export default {\n  key: '${SECRET}' b }`, /\(line 2:31\)/],
  ['ts', `enum Keys { a = '${SECRET}' }`, /enum is not supported.*\(line 1:1\)/],
  ['mjs', `export default {\n  key: 1 ${SECRET} }`, /Unexpected identifier \(line 2:10\)/],
  ['cjs', `module.exports = {\n  key: '${SECRET}' 1 }`, /Unexpected number \(line 2:31\)/],
  ['mjs', `export default { key: ${SECRET} }`, /a name is not defined \(line 1:23\)/],
  ['mjs', `export default { key: #${SECRET} }`, /Private field/],
  ['mjs', `export default { key: /${SECRET}(/ }`, /Invalid regular expression: Unterminated group/],
  ['mjs', `import { no } from 'node:fs'; export default { key: '${SECRET}' }`, /named 'no' \(line 1:10\)/],
  ['mjs', `export default { url: new URL('//app:${SECRET}@db') }`, /Invalid URL \(line 1:23\)/],
  ['mjs', `export default JSON.parse('[${SECRET}]')`, /Unexpected token 'Z' \(line 1:21\)/],
  ['cjs', `module.exports = require('./secrets.json')`, /secrets\.json: Unexpected token 'Z'/],
  ['cjs', `try { require('./secrets.json') } catch (cause) { throw new Error('no', { cause }) }`, /ran: no/],
  ['mjs', `import './plugin.ts'`, /plugin\.ts:1:36\)/],
  ['yaml', `use: [./plugin.ts]`, /could not be imported/],
  ['yaml', `cluster: ${SECRET}`, /found a text of 20 characters/],
  ['yaml', `cluster: { secret:${SECRET} }`, /unknown option "secret:…"/],
  ['yaml', `plugins:\n  backup:\n    key:${SECRET}`, /plugins\.backup: .*a text of 24 characters/],
  ['yaml', `plugins: { backup: { s3: "s3://KEY:a/${SECRET}@bucket" } }`, /"s3:\/\/\[secret]@bucket"/],
  ['yaml', `cluster: { tls: -----BEGIN ${SECRET} }`, /found PEM text/],
  ['yaml', `cluster: { tls: ${SECRET} }`, /cluster\.tls: .*a text of 20 characters/],
  ['yaml', `node: ${SECRET}`, /node: .*a text of 20 characters/],
  ['yaml', `use: ["git+https://app:a/${SECRET}@db/a.git"]`, /cannot find "git\+https:\/\/\[secret]@db/],
  ['yaml', `plugins: { "https://app:${SECRET}@db": true }`, /\[secret]@db/],
  ['yaml', `storage: "redis://app:${SECRET}@db"`, /"redis:\/\/\[secret]@db"/],
  ['yaml', `cluster: { members: ["n1=https://app:${SECRET}@db"] }`, /with a name for each/],
  ['yaml', `plugins: { auth: { embedded: sk_concord_${SECRET} } }`, /a token is not allowed/],
]

for (const [extension, text, expected] of mistakes) {
  test(`${extension}: ${expected.source}`, async (t) => {
    const cwd = project(t, {
      [`concord.config.${extension}`]: text,
      'secrets.json': BROKEN_JSON,
      'plugin.ts': `const key = '${SECRET}' 1`,
    })
    // Node.js remembers a failed import, so the second attempt meets the same error again.
    for (let attempt = 0; attempt < 2; attempt++) {
      await assert.rejects(loadConfig({ cwd, env: {}, builtins }), (error: Error) => {
        assertHidden(error)
        assert.match(error.message, expected)
        return true
      })
    }
  })
}

test('a variable with a list of members is refused without its password', async (t) => {
  const cwd = project(t, { 'concord.config.yaml': 'cluster: { name: shop }' })
  for (const members of [
    `https://app:${SECRET}@db:4100?tls=true`,
    `n1=https://app:${SECRET}@db:4100`,
    `n1=app:${SECRET}@db:4100`,
    `n1=app:${SECRET}@db`,
    `https://app:${SECRET}=a@db:4100`,
    `https://app:${SECRET},a@db:4100`,
  ]) {
    await assert.rejects(
      loadConfig({ cwd, env: { CONCORD_CLUSTER_MEMBERS: members }, builtins }),
      (error) => {
        assertHidden(error)
        return true
      },
    )
  }
})

test('a plugin does not show the secret in an endpoint or a header that it refuses', async (t) => {
  const endpoint = `https://app:a/${SECRET}@127.0.0.1`
  const headers = { [`Authorization: Basic ${SECRET}`]: '=' }
  for (const plugins of [
    { otel: { exporter: 'otlp', endpoint } },
    { otel: { exporter: 'otlp', headers } },
    { backup: { s3: { bucket: 'backups', endpoint } } },
  ] as const) {
    await assert.rejects(memoryNode(t, { plugins }), (error: Error) => {
      assertHidden(error)
      return /endpoint|headers/.test(error.message)
    })
  }
})

test('connect does not show the password in a URL that it refuses', async () => {
  const url = `redis://:${SECRET}@db`
  for (const target of [url, [url], `https://a:${SECRET}#@db`]) {
    await assert.rejects(connect(target), (error: Error) => {
      assertHidden(error)
      return error.message.includes('://[secret]@db')
    })
  }
})
