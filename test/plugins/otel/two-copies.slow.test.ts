// An application whose copy of `@opentelemetry/api` is too old for the one that Concord finds: nothing can be
// traced, and a warning says so.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as oldest from 'opentelemetry-api-1.0'
import { tracedNode } from './node.ts'

test('there is one warning, with or without a configured exporter', async (t) => {
  const startSpan = () => assert.fail('not by this copy')
  oldest.trace.setGlobalTracerProvider({ getTracer: () => ({ startSpan }) } as never)
  const one = await tracedNode(t)
  const other = await tracedNode(t, { exporter: 'stdout' })
  for (const { db } of [one, other]) {
    await db.put('a', 1)
    assert.equal(db.plugin('otel').enabled(), false)
  }
  const warnings = [...one.warnings(), ...other.warnings()]
  assert.equal(warnings.length, 2)
  assert.match(warnings[0]!, /no tracer provider answers.*same copy of @opentelemetry\/api/)
  assert.match(warnings[1]!, /another version of @opentelemetry\/api is in use/)
})
