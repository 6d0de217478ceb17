/** A filter or a schema without a value is refused, instead of widening a watch or a mirror. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'

const FILTERS = ['prefix', 'key', 'keys', 'glob', 'regex', 'types', 'selections', 'except']

test('a node and a client refuse a filter of a watch, and the schema of a mirror, that has no value', async (t) => {
  const node = await memoryNode(t, { plugins: { 'event-stream': true, http: { port: 0 } } })
  const client = await connect(node.plugin('http').url!)
  atEnd(t, () => client.close())
  for (const db of [node, client]) {
    for (const filter of FILTERS) {
      for (const value of filter === 'prefix' ? [undefined, null] : [undefined, null, ''])
        await fails(db.watch({ [filter]: value }).next(), 'INVALID_ARGUMENT', new RegExp(filter))
    }
    // @ts-expect-error: the types show the rule
    await fails(db.watch({ prefix: undefined }).next(), 'INVALID_ARGUMENT')
    // @ts-expect-error: the types show the rule
    await fails(db.mirror({ prefix: '', schema: undefined }), 'INVALID_OPTION', /schema/)
    const all = db.watch({ prefix: '', after: undefined, afterMark: undefined })
    assert.equal((await all.next()).done, false)
    await all.return?.()
  }
  const response = await fetch(`${node.plugin('http').url}/api/v1/watch?key=&wait=1ms`)
  assert.equal(response.status, 400, await response.text())
})
