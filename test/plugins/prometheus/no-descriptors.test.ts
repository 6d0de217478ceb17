import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

test('a process without free file descriptors still has its metrics', async (t) => {
  const prometheus = (await memoryNode(t, { plugins: { prometheus: true } })).plugin('prometheus')
  const resident = async () => /^process_resident_memory_bytes (\d+)$/m.exec(await prometheus.text())![1]
  const before = await resident()
  // On Linux, both functions open a file.
  const fail = (): never => {
    throw Object.assign(new Error('too many open files'), { code: 'EMFILE' })
  }
  t.mock.property(process, 'memoryUsage', Object.assign(fail, { rss: fail }))
  assert.equal(await resident(), before)
})
