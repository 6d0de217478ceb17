// The hook `compress`, which any plugin may tap: whatever a tap does, the written value is read back.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { deflateSync } from 'node:zlib'
import { type CompressTap, type ValueCompressor, definePlugin } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { MEDIUM } from './values.ts'

interface Heard {
  readonly failures: string[]
  readonly bytes: Map<string, number>
}

/** A node with a plugin for each tap, in this order. */
async function tapped(t: TestContext, ...taps: readonly unknown[]): Promise<Concord & Heard> {
  const failures: string[] = []
  const bytes = new Map<string, number>()
  const use = taps.map((tap, at) =>
    definePlugin({
      name: `tap-${at}`,
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.hooks.compress.tap(tap as CompressTap)
        ctx.telemetry.on('plugin.failed', ({ hook, message }) => void failures.push(`${hook}: ${message}`))
        ctx.hooks.applied.tap(({ changes }) => {
          for (const { key, valueBytes } of changes) bytes.set(key, valueBytes)
        })
      },
    }),
  )
  const plugins = Object.fromEntries(use.map(({ name }) => [name, true]))
  return Object.assign(await memoryNode(t, { use, plugins }), { failures, bytes })
}

const zlib = (value: Uint8Array) => ({ algorithm: 'zlib', data: deflateSync(value) }) as const
const each = (compress: ValueCompressor['compress'], leastBytes = 100) => {
  const compressor = { leastBytes, compress }
  return () => compressor
}

test('the first tap that returns a compressor is used, synchronous or not', async (t) => {
  const given: number[][] = []
  const db = await tapped(
    t,
    () => undefined,
    each((value, callBytes) => {
      given.push([value.length, callBytes])
      return given.length === 1 ? zlib(value) : Promise.resolve(zlib(value))
    }),
    each(() => assert.fail('not asked')),
  )
  const text = 'text '.repeat(100)
  for (const key of ['now', 'later']) {
    await db.putMany([
      { key, value: text },
      { key: `${key}/small`, value: 'x'.repeat(50) },
      { key: `${key}/2`, value: [text] },
    ])
    assert.deepEqual(await db.getMany([key, `${key}/2`]), [text, [text]])
    assert.ok(db.bytes.get(key)! < 50 && db.bytes.get(`${key}/2`)! < 50)
  }
  assert.deepEqual(given, [
    [503, 1008],
    [505, 1008],
    [503, 1008],
    [505, 1008],
  ])
})

test('a failing or inflating compressor leaves the value unchanged', async (t) => {
  const ways: ValueCompressor['compress'][] = [
    () => {
      throw new Error('at once')
    },
    () => Promise.reject(new Error('later')),
    (value) => ({ algorithm: 'zlib', data: new Uint8Array(value.length) }),
    () => Promise.resolve(undefined),
    () => ({ algorithm: 'lz4', data: new Uint8Array(1) }) as never,
  ]
  for (const way of ways) {
    const db = await tapped(t, each(way))
    await db.put('a', MEDIUM)
    assert.deepEqual(await db.get('a'), MEDIUM)
    assert.ok(db.bytes.get('a')! > 5000)
    const text = way === ways[0] ? 'at once' : way === ways[1] ? 'later' : way === ways[4] ? 'lz4' : undefined
    assert.equal(db.failures.length, text === undefined ? 0 : 1)
    if (text !== undefined)
      assert.ok(db.failures[0]!.startsWith('compress: ') && db.failures[0]!.includes(text))
  }
})

test('a faulty tap fails the call and names its plugin', async (t) => {
  const taps: readonly unknown[] = [
    () => {
      throw new Error('no')
    },
    () => ({ leastBytes: 5 }),
    () => ({ leastBytes: -1, compress: zlib }),
    async () => undefined,
  ]
  for (const tap of taps) {
    const db = await tapped(t, tap)
    const error = await rejection(db.put('a', 1))
    assert.equal(error.code, 'PLUGIN_FAILED')
    assert.match(
      error.message,
      /^plugin "tap-0" failed at hook "compress": (?:no|it returned (?:a promise|.*leastBytes))/,
    )
    assert.equal(await db.get('a'), undefined)
  }
})

test('a compressor that returns text instead of bytes is reported, and the value stays readable', async (t) => {
  const db = await tapped(
    t,
    each((value) => ({ algorithm: 'zlib', data: deflateSync(value).toString('base64') }) as never),
  )
  const text = 'text '.repeat(100)
  await db.put('a', text)
  assert.equal(await db.get('a'), text)
  assert.match(db.failures.join(), /data: found .*, expected a Uint8Array/)
})
