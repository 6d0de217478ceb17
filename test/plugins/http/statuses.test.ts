/**
 * The table of errors in docs/http.md against the code: every error code has one status, the same in both.
 */

import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { readFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { test } from 'node:test'
import { ConcordError } from '../../../engine/plugin.ts'
import { HTTP_STATUS, problemOf, STATUS } from '../../../plugins/http/problem.ts'
import { PendingResponses } from '../../../plugins/http/server/pending-responses.ts'

const page = readFileSync(new URL('../../../docs/http.md', import.meta.url), 'utf8')

/** Each code of the table with its status, as `503 STOPPED`. */
function inThePage(): string[] {
  const [, table = ''] = page.split('| status | code |')
  const rows = table.split('\n\n', 1)[0]!.matchAll(/^\| (\d{3}) \| (.+) \|$/gm)
  return [...rows].flatMap(([, status, text]) =>
    [...text!.matchAll(/`([A-Z_]+)`/g)].map(([, code]) => `${status} ${code}`),
  )
}

test('the page lists every error code with its status, and no other', () => {
  const inTheCode = [...Object.entries(STATUS), ...Object.entries(HTTP_STATUS)].map(
    ([code, status]) => `${status} ${code}`,
  )
  assert.deepEqual(inThePage().sort(), inTheCode.sort())
})

test('RIGHTS_CHANGED is 503, with Retry-After only when nothing was applied', () => {
  const refused = problemOf(new ConcordError('RIGHTS_CHANGED', 'changed'))
  assert.deepEqual([refused?.status, refused?.headers], [503, { 'retry-after': '1' }])
  const proposed = new ConcordError('RIGHTS_CHANGED', 'changed', { outcome: 'unknown', retryable: true })
  assert.deepEqual([problemOf(proposed)?.status, problemOf(proposed)?.headers], [503, {}])
})

test('an error code of a later version is 500', () => {
  const later = Object.assign(new ConcordError('INTERNAL', 'of a plugin'), { code: 'constructor' })
  assert.equal(problemOf(later)?.status, 500)
})

test('responses that end in any order are awaited until the last one', async () => {
  const pendingResponses = new PendingResponses()
  const limited: number[] = []
  const responses = [0, 1, 2, 3].map((id) => {
    const response = Object.assign(new EventEmitter(), {
      setTimeout: () => limited.push(id),
    }) as unknown as ServerResponse
    pendingResponses.begin(response)
    pendingResponses.count(response)
    return response
  })
  for (const id of [0, 3, 3]) responses[id]!.emit('close')
  assert.equal(pendingResponses.counted, 2)
  const finished = pendingResponses.finish()
  assert.deepEqual(new Set(limited), new Set([1, 2]))
  for (const id of [2, 1]) responses[id]!.emit('close')
  await finished
  assert.equal(pendingResponses.counted, 0)
})

test('a request that disconnects before being counted is not awaited', async () => {
  const pendingResponses = new PendingResponses()
  const response = new EventEmitter() as ServerResponse
  pendingResponses.begin(response)
  response.emit('close')
  pendingResponses.count(response)
  assert.equal(pendingResponses.counted, 0)
  await pendingResponses.finish()
})
