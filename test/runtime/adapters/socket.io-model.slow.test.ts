/** Random programs on one server: each client sees with Concord's adapter what it sees with Socket.IO's adapter in memory. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { createAdapter } from '../../../runtime/adapters/socket.io.ts'
import { memoryNode } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { program } from './socket.io-program.ts'

for (const recovers of [false, true]) {
  describe(`the adapter for Socket.IO equals the one in memory, ${recovers ? 'with' : 'without'} recovery`, () => {
    for (const seed of seeds(50, 2)) {
      test(`seed ${seed}`, async (t) => {
        const db = await memoryNode(t, { plugins: { 'event-stream': true } })
        const errors: Error[] = []
        const adapter = createAdapter(db, { onError: (error) => errors.push(error) })
        const options = recovers ? { connectionStateRecovery: {} } : {}
        const ours = program(t, seed, { ...options, adapter })
        for await (const expected of program(t, seed, options)) {
          const { value: found } = await ours.next()
          try {
            assert.deepEqual(found, expected)
          } catch (error) {
            t.diagnostic(`the round that differs:\n${expected.steps.join('\n')}`)
            throw error
          }
        }
        assert.deepEqual(errors, [])
      })
    }
  })
}
