// A part of a definition or an option of a scan that would have no effect is refused.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { definePlugin } from '../../../engine/plugin.ts'
import { memoryNode } from '../../support/node.ts'
import { declared, pluginOf } from './surfaces.ts'

const withOperation = (fields: object): unknown => pluginOf({ hello: declared(fields) }, 'sample')

test('a part of a definition that would have no effect is refused by its name', () => {
  const tags = { type: 'array', items: { type: 'string', maxLength: 2 } }
  const records = [{ prefix: 'jobs/', matches: () => false, ttl: 1 }]
  const options = { env: { type: 'string', summary: 'env' } }
  const commands = [{ name: 'sample dump', summary: 'dump', options, run() {} }]
  const definitions: [() => unknown, RegExp][] = [
    [() => withOperation({ effect: 'write', order: 'pipelined', timeoutMs: 5000 }), /hello\.order/],
    [() => withOperation({ effect: 'read', order: 'pipelined' }), /hello\.order/],
    [() => withOperation({ input: { tags } }), /tags\.items\.maxLength/],
    [() => pluginOf({}, 'sample', { records }), /records\[0\]\.ttl/],
    [() => pluginOf({}, 'sample', { commands }), /commands\[0\]\.options.*--env/],
  ]
  for (const [define, message] of definitions) assert.throws(define, { code: 'PLUGIN_INVALID', message })
})

test('a scan refuses an unknown option, and inside a slice logs it once', async (t) => {
  const sample = definePlugin({
    name: 'sample',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply: (space, _command: true) => [
        ...space.scan({ end: 'z' } as never),
        ...space.users.scan({ overdue: true, from: 'a' } as never),
      ],
    },
    setup:
      ({ space, slice }) =>
      async () => {
        assert.doesNotThrow(() => space.scan({ consistency: 'strong', prefix: 'a' }))
        assert.throws(() => space.scan({ end: 'z' } as never), { code: 'INVALID_OPTION', message: /"end"/ })
        assert.throws(() => space.local.scan({ timeoutMs: 1 } as never), { code: 'INVALID_OPTION' })
        await slice.propose(true)
      },
  })
  const lines: string[] = []
  const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(JSON.parse(line).msg) })
  const db = await memoryNode(t, { use: [sample], plugins: { sample: true }, log: { logger } } as never)
  await db.plugin(sample)()
  await db.plugin(sample)()
  const ignored = lines.flatMap((line) => /scan ignores the option "(\w+)"/.exec(line)?.[1] ?? [])
  assert.deepEqual(ignored, ['end', 'from'])
})
