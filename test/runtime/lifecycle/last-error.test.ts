/** The error that ended a node is in its status when it runs again. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Closed, Concord } from '../../../runtime/index.ts'
import { MalformedError } from '../../../core/codec/bytes.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { until } from '../../support/until.ts'
import { fileNode, temporary } from '../../support/node.ts'

test('the status of a node contains its last fatal error, also after a clean stop', async (t) => {
  const dir = await temporary(t)
  let isBroken = true
  const odd = definePlugin({
    name: 'odd',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply() {
        if (isBroken) throw new MalformedError('a damaged value', 0)
        return 'mended'
      },
    },
    setup: (ctx) => ({ go: () => ctx.slice.propose('go' as never) }),
  })
  const open = (): Promise<Concord> => fileNode(t, dir, { use: [odd], plugins: { odd: true } as never })
  const first = await open()
  assert.equal((await first.status()).lastError, null)
  let closed: Closed | undefined
  void first.closed.then((how) => (closed = how))
  await assert.rejects((first.plugin('odd' as never) as { go(): Promise<unknown> }).go(), { code: 'STOPPED' })
  await until('the node has closed', () => closed !== undefined)
  const refusal = { code: 'STOPPED', message: /^this node has stopped with CORRUPTED: .*a damaged value/ }
  await assert.rejects(first.get('k'), refusal)
  await assert.rejects(first.put('k', 1), refusal)
  assert.throws(() => first.local.get('k'), refusal)

  isBroken = false
  for (const how of ['after the failure', 'and after a clean stop']) {
    const again = await open()
    const { lastError } = await again.status()
    assert.deepEqual([lastError?.code, /a damaged value/.test(lastError!.message)], ['CORRUPTED', true], how)
    assert.ok(lastError!.at > 0)
    await again.close()
  }
})
