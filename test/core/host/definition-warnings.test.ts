// The parts of a definition that have no effect are logged, and the plugin works.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { memoryNode } from '../../support/node.ts'
import { call, declared, pluginOf } from './surfaces.ts'

test('a node logs each ignored part of a definition, and runs the plugin', async (t) => {
  const tags = { type: 'array', items: { type: 'string', minLength: 1, maxLength: 2 } }
  const operations = {
    hello: declared({ effect: 'write', order: 'exclusive', timeoutMs: 5000, input: { tags } }),
    ordered: declared({ effect: 'write', order: 'exclusive' }),
  }
  const sample = pluginOf(operations, 'sample', {
    records: [{ prefix: 'jobs/', matches: () => false, ttl: 1 }],
  })
  const lines: { readonly plugin?: string; readonly msg: string }[] = []
  const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(JSON.parse(line)) })
  const db = await memoryNode(t, { use: [sample], plugins: { sample: true }, log: { logger } } as never)
  assert.equal(await call(db, 'hello', { tags: ['long'] }), null)
  assert.deepEqual(
    lines.filter(({ plugin }) => plugin === 'sample').map(({ msg }) => msg.split(' is ignored')[0]),
    ['records[0].ttl', 'operations.hello.order', 'operations.hello.input.tags.items.maxLength'],
  )
})
