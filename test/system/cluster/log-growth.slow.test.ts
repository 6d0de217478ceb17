// With the default config, a large store takes its snapshots less often, as far as its quotas allow.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Config } from '../../../runtime/index.ts'
import { fileNode, temporary } from '../../support/node.ts'
import {
  MiB,
  fillWithMebibytes,
  mebibytesUntilSnapshot,
  overwriteMebibytes,
} from '../../support/large-store.ts'

const PATIENT = { timeoutMs: 120_000 } satisfies Config

test('a store of 200 MiB takes a snapshot after 100 MiB of log, also across a restart', async (t) => {
  const dir = await temporary(t)
  const first = await fileNode(t, dir, { ...PATIENT, shutdownMs: 0 })
  const snapshotIndex = await fillWithMebibytes(first, 200)
  await overwriteMebibytes(first, 80)
  await first.close()
  const second = await fileNode(t, dir, PATIENT)
  const distance = await mebibytesUntilSnapshot(second, snapshotIndex)
  assert.ok(distance >= 100 && distance <= 110, `${distance} MiB`)
})

const KEEPING_64_MIB: Record<string, Config> = {
  'snapshot.logBytes is set, even to its default': { snapshot: { logBytes: 64 * MiB } },
  'the data leaves little of the memory quota free': { limits: { memoryBytes: 300 * MiB } },
}
for (const [reason, config] of Object.entries(KEEPING_64_MIB)) {
  test(`it takes one after 64 MiB if ${reason}`, async (t) => {
    const db = await fileNode(t, await temporary(t), { ...PATIENT, ...config })
    assert.equal(await mebibytesUntilSnapshot(db, await fillWithMebibytes(db, 200)), 64)
  })
}
