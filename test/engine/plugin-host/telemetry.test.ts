// The emitter: which events reach listeners in the node, and which the rest of the process.

import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { describe, test } from 'node:test'
import { BatchedListener } from '../../../engine/plugin-host/batched-listener.ts'
import { guarded } from '../../../core/hooks/taps.ts'
import { createTelemetry } from '../../../core/telemetry.ts'

describe('telemetry', () => {
  test('an event is wanted while it has a listener, in the node or on the diagnostics channel', () => {
    const telemetry = createTelemetry('n1')
    const stall = telemetry.event('node.stall')
    assert.equal(stall.isWanted, false)
    const off = telemetry.on('node.stall', () => {})
    assert.equal(stall.isWanted, true)
    off()
    assert.equal(stall.isWanted, false)
    const listener = () => {}
    subscribe('concord.node.stall', listener)
    assert.equal(stall.isWanted, true)
    unsubscribe('concord.node.stall', listener)
    assert.equal(stall.isWanted, false)
  })

  test('listeners in the node get the payload, and those in the process also the name of the node', () => {
    const heard: unknown[] = []
    const published: unknown[] = []
    const listener = (message: unknown) => void published.push(message)
    subscribe('concord.ttl.cleanup', listener)
    for (const node of ['n1', 'n2']) {
      const telemetry = createTelemetry(node)
      if (node === 'n1') telemetry.on('ttl.cleanup', (payload) => heard.push(payload))
      telemetry.event('ttl.cleanup').emit({ durationMs: 2, deletedCount: 3 })
    }
    unsubscribe('concord.ttl.cleanup', listener)
    assert.deepEqual(heard, [{ durationMs: 2, deletedCount: 3 }])
    assert.deepEqual(published, [
      { node: 'n1', durationMs: 2, deletedCount: 3 },
      { node: 'n2', durationMs: 2, deletedCount: 3 },
    ])
  })

  test('a function may listen twice, and is removed once at a time, also while it is called', () => {
    const telemetry = createTelemetry('n1')
    const stall = telemetry.event('node.stall')
    let heard = 0
    const listener = () => {
      heard++
      off()
    }
    const off = telemetry.on('node.stall', listener)
    telemetry.on('node.stall', listener)
    stall.emit({ durationMs: 1 })
    assert.equal(heard, 2)
    stall.emit({ durationMs: 1 })
    assert.equal(heard, 3)
  })
})

test('a late listener is reported when it takes long for all waiting events together', () => {
  let nowMs = 0
  const heard: number[] = []
  const slow: number[] = []
  const guard = {
    nowMs: () => nowMs,
    failed: () => {},
    slow: (_plugin: string, _hook: string, durationMs: number) => void slow.push(durationMs),
  }
  const fn = (event: number): void => {
    heard.push(event)
    nowMs += 10
  }
  const late = new BatchedListener(guarded('acme', 'telemetry', fn, guard), { soon: () => {} })
  for (const events of [[1, 2], [], [3], [4, 5, 6]]) late.listen(events, nowMs)
  late.catchUp()
  assert.deepEqual([heard, slow], [[1, 2, 3, 4, 5, 6], [60]])
})
