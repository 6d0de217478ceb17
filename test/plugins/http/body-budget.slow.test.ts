// The bodies of all requests in progress share a part of the heap.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { oldGenerationBytes } from '../../../engine/helpers/heap-size.ts'
import { api, routeOf } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'

test('bodies that wait together are refused before they fill the heap, and give their room back', async (t) => {
  const finish = Promise.withResolvers<void>()
  let waiting = 0
  t.after(() => finish.resolve())
  const handle = async (): Promise<void> => {
    waiting++
    await finish.promise
  }
  const route = { method: 'POST', path: '/wait', body: {}, handle }
  const { call } = await api(t, {}, routeOf(route))
  // Each item counts 16 bytes, but a small integer is cheap to build.
  const items = 3_000_000
  const post = () => call('POST', '/api/v1/wait', { body: `[${'0,'.repeat(items)}0]` })
  const accepted: ReturnType<typeof post>[] = []
  while (accepted.length < Math.floor(oldGenerationBytes() / 8 / (16 * items + 64))) {
    accepted.push(post())
    await until('the handler has the body', () => waiting === accepted.length)
  }
  assert.partialDeepStrictEqual((await post()).body.error, { code: 'OVERLOADED', outcome: 'not-applied' })
  finish.resolve()
  for (const { status } of await Promise.all(accepted)) assert.equal(status, 200)
  await until('there is room again', async () => (await post()).status === 200)
})
