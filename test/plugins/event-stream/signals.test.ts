/** Calls that share one signal of an application leave no listeners on it. */
import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const plugins = { 'event-stream': true, query: true } as const

test('calls share one abort listener, which the last of them removes', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.put('a', 1)
  const warnings: Error[] = []
  const note = (warning: Error): unknown => warnings.push(warning)
  process.on('warning', note)
  t.after(() => process.off('warning', note))
  const { signal } = new AbortController()
  const listeners = (): number => getEventListeners(signal, 'abort').length

  const watches = Array.from({ length: 100 }, () => db.watch({ after: 0, signal }))
  assert.equal(listeners(), 0, 'nothing is taken before the first next')
  for (const watch of watches) await watch.next()
  assert.equal(listeners(), 1, 'the watches share one')
  for (const watch of watches) await watch.return?.()
  assert.equal(listeners(), 0)

  let most = 0
  for (let i = 0; i < 1000; i++) {
    const counting = db.count({ signal })
    most = Math.max(most, listeners())
    assert.equal(await counting, 1)
    for await (const _ of db.query({ signal })) most = Math.max(most, listeners())
    for await (const { changes } of db.watch({ after: 0, signal })) if (changes.length > 0) break
  }
  assert.deepEqual([most <= 1, listeners()], [true, 0], `found ${most} at once`)
  await new Promise((resolve) => setImmediate(resolve))
  assert.deepEqual(warnings, [])
})

test('an aborted signal ends the watches that use it, also while they wait', async (t) => {
  const db = await memoryNode(t, { plugins })
  const abort = new AbortController()
  const watch = db.watch({ signal: abort.signal })
  await watch.next()
  const waiting = rejection(watch.next())
  abort.abort(new Error('enough'))
  const error = await waiting
  assert.deepEqual([error.name, (error.cause as Error).message], ['AbortError', 'enough'])
  assert.equal(getEventListeners(abort.signal, 'abort').length, 0)
})
