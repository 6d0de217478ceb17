// Two contenders whose challenges end at the same moment. challenge.slow.test.ts has real processes.
import assert from 'node:assert/strict'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { nodeDisk } from '../../../runtime/storage/file/disk.ts'
import { DATA_LOCK } from '../../../runtime/storage/file/layout.ts'
import { FileClaim } from '../../../runtime/storage/file/lock/file-claim.ts'
import { newHolder } from '../../../runtime/storage/file/lock/lock-holder.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, temporary } from '../../support/node.ts'

test('a contender gets the directory after another one has renamed its challenge', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const holderOn = (device: number) => newHolder(`${device}:1`, false)
  writeFileSync(join(dir, DATA_LOCK.holder), JSON.stringify(holderOn(1)))
  const claims = [2, 3].map((device) => new FileClaim(dir, DATA_LOCK, holderOn(device)))
  for (const claim of claims) atEnd(t, () => claim.release(async () => true))

  // Each contender stops before its first rename. The second has replaced the challenge of the first by then.
  const rename = nodeDisk.rename.bind(nodeDisk)
  const stopped: (() => void)[] = []
  t.mock.method(nodeDisk, 'rename', async (from: string, to: string) => {
    if (stopped.length < claims.length) await new Promise<void>((resume) => stopped.push(resume))
    await rename(from, to)
  })
  const results: boolean[] = []
  for (const [at, claim] of claims.entries()) {
    void claim.outlastHolder().then((hasWon) => results.push(hasWon))
    await clock.advanceUntil('the contender is about to rename', () => stopped.length > at, 1000)
  }
  for (const [at, resume] of stopped.entries()) {
    resume()
    await clock.advanceUntil('the contender has its result', () => results.length > at, 1000)
  }
  assert.deepEqual(results, [false, true])
  assert.equal(await claims[1]!.detectTakeover(), 'own')
  assert.equal(existsSync(join(dir, DATA_LOCK.challenge)), false)
})
