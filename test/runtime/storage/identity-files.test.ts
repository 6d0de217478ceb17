// A node that has lost `identity` reads `identity.json`, and tools that restart applications watch that file.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { decodeIdentity, encodeIdentity } from '../../../runtime/storage/file/identity.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { removeFile, replaceFile } from '../../support/disk-files.ts'
import { DIR, recoverOn } from './fixtures.ts'

const BASE = `${DIR}/identity.json`
const LATEST = `${DIR}/identity`

const contentOf = async (disk: CrashDisk, path = BASE): Promise<Buffer> => {
  const file = await disk.open(path, 'read')
  const bytes = Buffer.alloc(await file.size())
  await file.read(bytes, 0)
  await file.close()
  return bytes
}

async function run(disk: CrashDisk, seed: number, options: Parameters<typeof recoverOn>[1] = {}) {
  const { storage } = await recoverOn(disk, { seed, ...options })
  const { runId, previousRunId } = storage
  return { storage, runId, previousRunId }
}

test('starts, stops and failures do not change identity.json', async () => {
  const disk = new CrashDisk()
  const first = await run(disk, 1)
  await first.storage.identity.update({ promisedMs: 150 })
  await first.storage.close(true)
  const before = await contentOf(disk)
  let last = first.runId
  for (let seed = 2; seed < 6; seed++) {
    const { storage, runId, previousRunId } = await run(disk, seed, { bootId: `boot-${seed}` })
    assert.equal(previousRunId, last)
    last = runId
    const failure = { code: 'UNEXPECTED', message: `${seed}`, at: seed }
    await storage.identity.update({ failure })
    assert.deepEqual(storage.identity.failure, failure)
    await storage.close(seed % 2 === 0)
  }
  assert.deepEqual(await contentOf(disk), before)
})

test('identity.json contains what a start needs: the node, its lease and its fsync mode', async () => {
  const disk = new CrashDisk()
  const one = await run(disk, 1)
  await one.storage.identity.update({ clusterName: 'a', promisedMs: 3000 })
  await one.storage.close(true)
  const two = await run(disk, 2, { fsync: 'interval', bootId: 'boot-2' })
  await two.storage.identity.update({ promisedMs: 150 })
  await two.storage.close(true)
  const { identity, run: last, hasLog } = decodeIdentity(await contentOf(disk), BASE)
  assert.deepEqual([identity.clusterName, identity.promisedMs, hasLog], ['a', 3000, true])
  assert.deepEqual([last?.fsync, last?.bootId, last?.closed], ['interval', 'boot-2', false])
})

test('identity.json wins if identity is missing or outdated', async () => {
  const disk = new CrashDisk()
  const one = await run(disk, 1)
  await one.storage.close(true)
  const base = await contentOf(disk)
  removeFile(disk, LATEST)
  const two = await run(disk, 2)
  assert.equal(two.previousRunId, one.runId)
  await two.storage.close(true)

  const older = decodeIdentity(base, BASE)
  replaceFile(disk, BASE, encodeIdentity({ ...older, run: { ...older.run!, id: '~of-an-earlier-version' } }))
  const three = await run(disk, 3)
  assert.equal(three.previousRunId, 'of-an-earlier-version')
  await three.storage.close(true)
  const four = await run(disk, 4)
  assert.equal(four.previousRunId, three.runId)
  await four.storage.close(true)
})

test('damage in the second identity file is refused, with its name', async () => {
  const disk = new CrashDisk()
  await (await run(disk, 1)).storage.close(true)
  const bytes = await contentOf(disk, LATEST)
  for (let at = 0; at < bytes.length; at += 7) {
    const bent = Buffer.from(bytes)
    bent[at]! ^= 1
    replaceFile(disk, LATEST, bent)
    await assert.rejects(
      run(disk, 2),
      { code: 'CORRUPTED', message: /^[/\\]data[/\\]identity, offset/ },
      `at ${at}`,
    )
  }
})
