import assert from 'node:assert/strict'
import { scrypt } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'
import { promisify } from 'node:util'
import * as zlib from 'node:zlib'
import { testCluster } from '../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from './real-work.ts'

holdTimeDuringRealWork()

const compress = promisify(zlib.zstdCompress)

const WORK = {
  'reading a file': () => readFile(import.meta.filename),
  zstd: async () => promisify(zlib.zstdDecompress)(await compress(Buffer.alloc(100_000))),
  scrypt: () => promisify(scrypt)('key', 'salt', 32),
}

for (const [what, work] of Object.entries(WORK))
  test(`${what} takes no simulated time`, async (t) => {
    const cluster = await testCluster({ nodes: 3 })
    t.after(() => cluster.close())
    const measure = async () => {
      await cluster.advance(1)
      const startedMs = cluster.now
      await work()
      return cluster.now - startedMs
    }
    assert.equal(await cluster.settle(measure()), 0)
  })
