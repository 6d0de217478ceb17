// Calls that end while the node closes.

import assert from 'node:assert/strict'
import { setImmediate as turn } from 'node:timers/promises'
import { test } from 'node:test'
import { rejection } from '../../support/outcome.ts'
import { audited } from './log.ts'

test('a call that is refused while the log closes gets its answer', async (t) => {
  const { db } = await audited(t, { sync: 'answers' })
  await db.put('a', 1)
  let isClosed = false
  const closing = db.close().then(() => (isClosed = true))
  const refused: Promise<{ code?: string }>[] = []
  while (!isClosed) {
    refused.push(rejection(db.put('a', 2)))
    await turn()
  }
  await closing
  const codes = (await Promise.all(refused)).map(({ code }) => code)
  assert.deepEqual([...new Set(codes)], ['STOPPED'])
})
