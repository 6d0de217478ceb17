// `db.plugin('compression')`: what it compresses, reports and refuses; its options; its share of the threads.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ThreadLimiter, threadsFor } from '../../../plugins/compression/threads.ts'
import { open } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { LARGE, MEDIUM, noise } from './values.ts'

const service = async (t: Parameters<typeof memoryNode>[0], compression: object | true = true) =>
  (await memoryNode(t, { plugins: { compression } })).plugin('compression')

describe('the service', () => {
  test('compresses and decompresses values of every size with every algorithm and level', async (t) => {
    const compression = await service(t)
    const levels = { zlib: [0, 9], gzip: [0, 9], brotli: [0, 11], zstd: [1, 22] } as const
    for (const [algorithm, [least, most]] of Object.entries(levels)) {
      for (let level: number = least; level <= most; level++) {
        const value = level === most ? LARGE : MEDIUM
        const small = await compression.compress(value, { algorithm: algorithm as 'zlib', level })
        const isCompressed = !Array.isArray(small)
        assert.equal(isCompressed, level > 0 || algorithm === 'brotli', `${algorithm} ${level}`)
        assert.deepEqual(compression.decompress(small), value)
      }
    }
  })

  test('with the threshold 0, a write compresses every value that becomes smaller', async (t) => {
    const db = await memoryNode(t, { plugins: { compression: { threshold: 0 } } })
    const values = ['', 1, null, [], 'x'.repeat(80)]
    await db.putMany(values.map((value, n) => ({ key: `k${n}`, value })))
    assert.deepEqual(
      (await db.entries().toArray()).map(({ value }) => value),
      values,
    )
    assert.partialDeepStrictEqual((await db.status()).reports['compression'], { compressed: 1 })
  })

  test('skips small, scalar and incompressible values; `force` lifts only the threshold', async (t) => {
    const compression = await service(t)
    const small = 'small '.repeat(20)
    assert.equal(await compression.compress(small), small)
    assert.notEqual(await compression.compress(small, { threshold: 100 }), small)
    const forced = await compression.compress(small, { force: true })
    assert.notEqual(forced, small)
    assert.equal(compression.decompress(forced), small)
    for (const value of [2n ** 9000n, 1.5, null, true, noise(5000)]) {
      assert.equal(await compression.compress(value, { force: true }), value)
    }
    const lookalike = { algorithm: 'zstd', data: new Uint8Array(3), originalSize: 100 }
    assert.equal(compression.decompress(lookalike), lookalike, 'what a user has made like it')
  })

  test('reports what a write compresses, and how much that saves', async (t) => {
    const compression = await service(t, { algorithm: 'zlib' })
    // Three bytes have the type and the length of the string.
    assert.deepEqual(
      [1020, 1021].map((length) => compression.shouldCompress('x'.repeat(length))),
      [false, true],
    )
    assert.equal(compression.shouldCompress(2n ** 9000n), false)
    assert.equal(compression.shouldCompress('xxxx', { threshold: 5 }), true)
    const stats = await compression.stats('x'.repeat(10_000))
    const { originalSize, compressedSize } = stats
    assert.ok(originalSize === 10_003 && compressedSize < 60)
    assert.deepEqual(stats, {
      originalSize,
      compressedSize,
      compressionRatio: (compressedSize / originalSize) * 100,
      savingsBytes: originalSize - compressedSize,
      savingsPercent: ((originalSize - compressedSize) / originalSize) * 100,
    })
    assert.partialDeepStrictEqual(await compression.stats(noise(5000)), {
      compressionRatio: 100,
      savingsBytes: 0,
    })
    assert.deepEqual(compression.config(), { algorithm: 'zlib', level: 6, threshold: 1024 })
  })

  test('refuses invalid options and values, and damaged data', async (t) => {
    const compression = await service(t)
    const refusals = [
      [{ algorithm: 'lz4' }, /^algorithm: found "lz4", expected one of zlib, gzip, brotli, zstd$/],
      [{ algorithm: 'gzip', level: 12 }, /^level: found 12, expected a whole number from 0 to 9 for gzip$/],
      [{ level: 1.5 }, /^level: found 1\.5/],
      [{ level: '6' }, /^level: found "6", expected a whole number/],
      [{ threshold: -1 }, /^threshold: found -1, expected bytes, 0 or more$/],
      [{ force: 'yes' }, /^force: found "yes", expected true or false$/],
      [{ forced: true }, /^options: found "forced", expected only algorithm, level, threshold, force\. /],
    ] as const
    for (const [options, text] of refusals) {
      const error = await rejection(compression.compress(MEDIUM, options as never))
      assert.match(error.message, text)
      assert.equal(error.code, 'INVALID_OPTION')
    }
    assert.throws(() => compression.shouldCompress('a', { limit: 5 } as never), { code: 'INVALID_OPTION' })
    await assert.rejects(compression.stats('a', { threshold: 5 } as never), { code: 'INVALID_OPTION' })
    assert.equal((await rejection(compression.compress(() => 1))).code, 'INVALID_VALUE')
    const small = (await compression.compress(MEDIUM)) as { data: Uint8Array }
    small.data.fill(0, 20, 40)
    assert.throws(() => compression.decompress(small), { code: 'INVALID_VALUE' })
  })
})

describe('options', () => {
  const refused = async (compression: object): Promise<string> =>
    (await rejection(open({ storage: 'memory', plugins: { compression } }))).message

  test('a level must be in the range of its algorithm', async () => {
    assert.match(
      await refused({ algorithm: 'gzip', level: 10 }),
      /compression\.level: expected at most 9 with gzip/,
    )
    assert.match(await refused({ algorithm: 'brotli', level: 12 }), /level: expected at most 11 with brotli/)
    assert.match(await refused({ level: 0 }), /level: expected at least 1 with zstd, found 0/)
    const text = await refused({ level: '6' })
    assert.match(
      text,
      /^config: plugins\.compression\.level: expected integer, found "6"/,
      'one problem only',
    )
    assert.match(await refused({ algorithm: 'lz4' }), /compression\.algorithm: "lz4" is not allowed/)
    assert.match(await refused({ threshold: -1 }), /compression\.threshold: expected at least 0 bytes/)
  })
})

describe('threads', () => {
  test('are half the pool, leave one processor free, and are at least one', () => {
    const sizes = [undefined, '', '1', '2', '8', '9', '0', 'x', '5000']
    assert.deepEqual(
      sizes.map((size) => threadsFor(size, 1024)),
      [2, 2, 1, 1, 4, 4, 1, 2, 512],
    )
    assert.deepEqual(
      [1, 2, 3, 8].map((processors) => threadsFor('8', processors)),
      [1, 1, 2, 4],
    )
  })

  test('jobs run in order within the limit, also after a failure', async () => {
    const share = new ThreadLimiter(2, 100)
    const jobs = Array.from({ length: 5 }, () => Promise.withResolvers<number>())
    const begun: number[] = []
    const results = jobs.map(({ promise }, at) =>
      share.run(20, () => {
        begun.push(at)
        return promise
      }),
    )
    assert.deepEqual([begun, share.running], [[0, 1], 2])
    assert.deepEqual([share.hasRoom(1), share.hasRoom(0)], [false, true])
    jobs[1]!.reject(new Error('no memory'))
    await assert.rejects(results[1]!, /no memory/)
    assert.deepEqual([begun, share.running], [[0, 1, 2], 2])
    for (const [at, { resolve }] of jobs.entries()) resolve(at)
    await Promise.allSettled(results)
    assert.deepEqual([begun, share.running], [[0, 1, 2, 3, 4], 0])
    assert.equal(share.hasRoom(1000), true, 'alone, a job may be of any size')
  })
})
