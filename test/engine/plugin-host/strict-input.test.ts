// Input that must be complete: an operation that is `strict` refuses undefined members, on a node and at a
// client.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { type Concord, type Config, connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'

const chooser = definePlugin({
  name: 'chooser',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    chosen: operation({
      summary: 'choose',
      input: { by: { type: 'value', optional: true }, name: { type: 'string', optional: true } },
      access: 'public',
      effect: 'write',
      touches: () => [],
      strict: true,
      run: (_, input) => input,
    }),
    paged: operation({
      summary: 'read a page',
      input: { prefix: { type: 'string', optional: true }, after: { type: 'string', optional: true } },
      access: 'public',
      effect: 'read',
      strict: { except: ['after'] },
      run: (_, input) => input,
    }),
  },
  setup() {},
})

type Called = Concord & Record<'chosen' | 'paged', (input: object) => Promise<unknown>>
const withChooser = { use: [chooser], plugins: { chooser: true } } as Config

describe('input of a strict operation', () => {
  const lost: readonly (readonly [object, RegExp])[] = [
    [{ name: undefined }, /^chosen: name: found undefined, expected a value, or no such field$/],
    [{ by: { owner: undefined } }, /^chosen: by\.owner: found undefined/],
    [{ by: { or: [{ a: 1 }, { b: undefined }] } }, /^chosen: by\.or\[1\]\.b: found undefined/],
    // oxlint-disable-next-line no-sparse-arrays
    [{ by: [1, , 3] }, /^chosen: by\[1\]: found undefined/],
  ]

  test('is refused when a member is undefined, with its path', async (t) => {
    const db = (await memoryNode(t, withChooser)) as Called
    for (const [input, message] of lost) await fails(db.chosen(input), 'INVALID_ARGUMENT', message)
    assert.deepEqual(await db.chosen({ name: 'a', signal: undefined }), { name: 'a' })
  })

  test('may be undefined in the fields that the operation excepts', async (t) => {
    const cwd = await temporary(t)
    const db = (await fileNode(t, cwd, withChooser)) as Called
    const remote = (await connect(`${cwd}/data`)) as unknown as Called
    atEnd(t, () => remote.close())
    for (const store of [db, remote]) {
      assert.deepEqual(await store.paged({ prefix: 'a', after: undefined }), { prefix: 'a' })
      for (const input of [{ prefix: undefined }, { prefx: undefined }])
        await fails(store.paged(input), 'INVALID_ARGUMENT', /found undefined, expected a value/)
    }
  })

  test('is refused by a client before anything is sent', async (t) => {
    const cwd = await temporary(t)
    const db = await fileNode(t, cwd, withChooser)
    const remote = (await connect(`${cwd}/data`)) as unknown as Called
    atEnd(t, () => remote.close())
    assert.deepEqual(await remote.chosen({ by: { a: 1 } }), { by: { a: 1 } })
    await db.close()
    for (const [input, message] of lost) await fails(remote.chosen(input), 'INVALID_ARGUMENT', message)
  })
})
