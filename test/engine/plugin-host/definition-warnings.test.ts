// The parts of a definition that have no effect are logged, and the plugin works.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { definePlugin } from '../../../engine/plugin.ts'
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
    commands: [
      {
        name: 'sample dump',
        summary: 'dump',
        options: { env: { type: 'string', summary: 'env' } },
        run() {},
      },
    ],
  })
  const lines: { readonly plugin?: string; readonly msg: string }[] = []
  const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(JSON.parse(line)) })
  const db = await memoryNode(t, { use: [sample], plugins: { sample: true }, log: { logger } } as never)
  assert.equal(await call(db, 'hello', { tags: ['long'] }), null)
  assert.deepEqual(
    lines.filter(({ plugin }) => plugin === 'sample').map(({ msg }) => msg.split(' is ignored')[0]),
    [
      'records[0].ttl',
      'operations.hello.order',
      'operations.hello.input.tags.items.maxLength',
      'commands[0].options.env',
    ],
  )
})

test('each kind of scan logs an unknown option once', async (t) => {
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
        space.scan({ consistency: 'strong', reverse: true } as never)
        space.local.scan({ timeoutMs: 1 } as never)
        await slice.propose(true)
      },
  })
  const lines: string[] = []
  const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(JSON.parse(line).msg) })
  const db = await memoryNode(t, { use: [sample], plugins: { sample: true }, log: { logger } } as never)
  await db.plugin(sample)()
  await db.plugin(sample)()
  const ignored = lines.flatMap((line) => /scan ignores the option "(\w+)"/.exec(line)?.[1] ?? [])
  assert.deepEqual(ignored, ['reverse', 'timeoutMs', 'end', 'from'])
})
