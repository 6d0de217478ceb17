/** A hook function gets a real `AbortSignal`, also if the call and its store each have a signal. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { memoryNode } from '../../support/node.ts'

test('AbortSignal.any follows the signal in the options to each of its sources', async (t) => {
  let derived: AbortSignal | undefined
  const setup = (ctx: Context): void =>
    ctx.hooks.authorize.tap(({ options: { signal } }) => void (derived = signal && AbortSignal.any([signal])))
  const use = [definePlugin({ name: 'deriving', version: '1.0.0', apiVersion: 1, setup })]
  const db = await memoryNode(t, { use, plugins: { deriving: true } as never })
  for (const at of [0, 1, 2]) {
    const aborts = [new AbortController(), new AbortController(), new AbortController()]
    const [outer, inner, ofCall] = aborts.map(({ signal }) => ({ signal }))
    await db.with(outer!).with(inner!).put('key', 1, ofCall)
    let isHeard = false
    derived!.addEventListener('abort', () => (isHeard = true))
    aborts[at]!.abort()
    assert.ok(isHeard)
  }
})
