// H37: the division of a volume. `planVolume` asserts its other invariants itself.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planVolume } from '../../../engine/helpers/volume-plan.ts'
import { type VolumeUse, quotaOf } from '../../../engine/helpers/volume-sizes.ts'
import { seeded, seeds } from '../../support/seeds.ts'

const MiB = 2 ** 20

test('a volume of the documented size holds its data and 274 MiB more, and a larger one a cache of the default size', () => {
  for (const data of [0, 1, 125, 226, 500, 674, 5000, 100_000]) {
    assert.ok(quotaOf((2 * data + 700) * MiB) >= (data + 274) * MiB, `${data} MiB`)
    assert.ok(
      (3 / 4) * (quotaOf((2 * data + 840) * MiB) - data * MiB) >= 256 * MiB,
      `${data} MiB and a cache`,
    )
  }
  assert.deepEqual(
    [64, 1024, 2152].map((size) => quotaOf(size * MiB) / MiB),
    [24, 444, 1000],
  )
})

test('every plan holds two snapshots of its quota, and settles on one size of the ballast', () => {
  for (const seed of seeds(20)) {
    const random = seeded(seed)
    const upTo = (bytes: number): number => (random() < 0.2 ? 0 : Math.floor(random() ** 2 * bytes))
    for (let round = 0; round < 5000; round++) {
      const size = Math.floor(2 ** (16 + 24 * random()))
      const use: VolumeUse = {
        totalBytes: random() < 0.05 ? 0 : size,
        freeBytes: upTo(size) - upTo(MiB),
        reservedBytes: upTo(size / 20),
        otherBytes: upTo(size) - upTo(MiB),
        minSegmentBytes: 16 * 1024,
        maxSegmentBytes: MiB + upTo(1023 * MiB),
        ballastBytes: upTo(size / 4),
        hasReserve: random() < 0.8,
        isFull: random() < 0.2,
        lastSnapshotBytes: upTo(size),
        obsoleteSnapshotBytes: upTo(size),
        nextSnapshotBytes: upTo(size),
        writtenSnapshotBytes: upTo(size),
        isSnapshotRunning: random() < 0.5,
      }
      const plan = planVolume(use)
      const { ballastBytes } = plan
      const freeBytes = use.freeBytes + use.ballastBytes - ballastBytes
      const holds =
        !Object.values(plan).some(Number.isNaN) &&
        (use.totalBytes === 0 || 2 * plan.quotaBytes + plan.smallSegmentBytes <= size - use.reservedBytes) &&
        planVolume({ ...use, ballastBytes, freeBytes }).ballastBytes === ballastBytes
      if (!holds) assert.fail(JSON.stringify({ seed, use, plan }))
    }
  }
})
