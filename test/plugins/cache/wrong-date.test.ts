import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  HISTORY_KEY,
  HISTORY_TAG,
  type KnownInvalidations,
  softTag,
} from '../../../engine/helpers/cache-tags.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'

test('a soft invalidation that a wrong clock has dated does not stay soft until that date', async (t) => {
  const wallMs = systemPorts.clock.wallMs.bind(systemPorts.clock)
  let skewMs = 365 * 86_400_000
  t.mock.method(systemPorts.clock, 'wallMs', () => wallMs() + skewMs)
  const cache = (await memoryNode(t, { plugins: { cache: true } })).cache<KnownInvalidations>('pages')
  const isSoft = async () =>
    (await cache.get(HISTORY_KEY, { tags: [HISTORY_KEY, 'news'] }))!.invalidations[0]!.isSoft
  await cache.set('begin', { invalidations: [], floor: { revision: 0, wallMs: 0, isSoft: false } })
  await cache.invalidate({ tags: [HISTORY_TAG, 'news', softTag(3600, 'a')] })
  // An invalidation gets its date when the node copies it into the history, in the background.
  await until('the invalidation has kept a date that is no longer near', async () => {
    skewMs += 7_200_000
    return !(await isSoft())
  })
  skewMs = 0
  assert.equal(await isSoft(), false)
})
