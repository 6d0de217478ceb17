// A node of an earlier version knows only the empty prefix for all keys. COMPAT(wire, 17513048)

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RUN_COMMAND } from '../../../engine/calls/store/internal.ts'
import type { RemoteStore } from '../../../runtime/client/remote-store.ts'
import { connect } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { atEnd } from '../../support/node.ts'

for (const isFormer of [true, false]) {
  test(`a client writes "all keys" as ${isFormer ? 'an earlier' : 'a current'} node understands it`, async (t) => {
    const marks = { effect: 'write', ...(!isFormer && { strictFields: [] }) }
    const operations = {
      'roles.create': { plugin: 'auth', ...marks },
      'limits.resetPrefix': { plugin: 'coordination', ...marks },
    }
    let received: unknown
    const dir = await fakeNode(
      t,
      ({ id, head, values: [input] }, _, say) => {
        received = input ?? head
        say({ kind: KIND.answer, id, head: { result: null } })
      },
      undefined,
      { operations },
    )
    const db = await connect(dir)
    atEnd(t, () => db.close())
    const all = isFormer ? '' : '*'

    const grantsOn = (prefix: string) => [{ prefix, permissions: ['read'] }] as const
    await db.roles.create({ name: 'a', grants: [...grantsOn('*'), ...grantsOn('a/*')] })
    assert.deepEqual(received, { name: 'a', grants: [...grantsOn(all), ...grantsOn('a/*')] })
    await db.limits.resetPrefix({ all: true })
    assert.deepEqual(received, isFormer ? { prefix: '' } : { all: true })

    const { signal } = new AbortController()
    const run = (name: string, typed: {}, options: {}) =>
      (db as RemoteStore)[RUN_COMMAND](name, { arguments: typed, options, signal })
    await run('role create', { name: 'a', grants: ['read:* write:a:*'] }, {})
    assert.partialDeepStrictEqual(received, { arguments: { name: 'a', grants: [`read:${all} write:a:*`] } })
    await run('token create', { name: 'a' }, { grant: 'read,write:*' })
    assert.partialDeepStrictEqual(received, { flags: { grant: `read,write:${all}` } })
    await run('limit reset-prefix', {}, { all: true })
    assert.partialDeepStrictEqual(
      received,
      isFormer ? { arguments: { prefix: '' } } : { flags: { all: true } },
    )
  })
}
