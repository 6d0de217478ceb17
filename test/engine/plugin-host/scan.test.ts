// What operations of plugins can use for work on many keys: a consistent scan, and a pause for other work.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import { type KeyRange, type ScannedRecord, definePlugin, operation } from '../../../engine/plugin.ts'
import type { Concord, Config } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { fails } from '../../support/outcome.ts'
import { useRealClock } from '../../support/clock.ts'

type Pick = (record: ScannedRecord) => unknown

/** An operation that passes its `scan` to the test, which is possible within one process. */
const scanner = definePlugin({
  name: 'scanner',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    scanned: operation({
      summary: 'scan',
      input: {
        range: { type: 'value' },
        pick: { type: 'value' },
        between: { type: 'value', optional: true },
      },
      access: 'store',
      effect: 'read',
      async run(call, { range, pick, between }) {
        const scan = call.scan(range as KeyRange, pick as Pick)
        const pages: unknown[][] = []
        for await (const page of scan) {
          pages.push([...page])
          await (between as ((sees: (key: string) => boolean) => unknown) | undefined)?.((key) =>
            scan.sees(key),
          )
        }
        return { pages, revision: scan.revision }
      },
    }),
    paused: operation({
      summary: 'compute for long',
      access: 'public',
      effect: 'read',
      async run(call) {
        const occupiedMs: number[] = []
        let yieldedMs = performance.now()
        while (occupiedMs.length < 6) {
          const pause = call.pause()
          if (pause === undefined) continue
          const nowMs = performance.now()
          occupiedMs.push(nowMs - yieldedMs)
          yieldedMs = nowMs
          await pause
        }
        return occupiedMs
      },
    }),
  },
  setup() {},
})

interface Scanned {
  readonly pages: readonly (readonly unknown[])[]
  readonly revision: number
}
type Called = Concord & {
  scanned(input: {
    range: KeyRange
    pick: Pick
    between?: unknown
    token?: string
    consistency?: 'eventual'
  }): Promise<Scanned>
  paused(): Promise<readonly number[]>
}

const node = async (t: TestContext, config: Config = {}): Promise<Called> => {
  const plugins = { ...config.plugins, scanner: true } as Config['plugins']
  return (await memoryNode(t, { use: [scanner], plugins })) as Called
}

const keyOf: Pick = ({ key }) => key

describe('a scan', () => {
  test('returns a range in byte order, with both ends', async (t) => {
    const db = await node(t)
    // By UTF-16 units, the order of the last two would be reversed.
    const keys = ['a/1', 'a/2', 'a/3', 'b/1', 'b/\uff5e', 'b/\u{1f600}']
    await db.putMany(keys.map((key) => ({ key, value: key })))
    const found = async (range: KeyRange): Promise<unknown> =>
      (await db.scanned({ range, pick: keyOf })).pages.flat()
    assert.deepEqual(await found({}), keys)
    assert.deepEqual(await found({ prefix: 'a/' }), keys.slice(0, 3))
    assert.deepEqual(await found({ from: 'a/2', to: 'b/1' }), keys.slice(1, 4))
    assert.deepEqual(await found({ from: 'a/2', to: 'b/1', after: 'a/2' }), keys.slice(2, 4))
    assert.deepEqual(await found({ prefix: 'a/', from: 'a', after: 'a/1' }), keys.slice(1, 3))
    assert.deepEqual(await found({ prefix: 'b/', from: 'b/\uff5e', to: 'b/\u{1f600}' }), keys.slice(4))
    assert.deepEqual(await found({ prefix: 'a/', from: 'b' }), [])
    assert.deepEqual(await found({ from: 'b', to: 'a' }), [])
    assert.deepEqual(await found({ limit: 2 }), keys.slice(0, 2))
    assert.deepEqual(await found({ limit: 0 }), [])
  })

  test('returns the same records as getEntry, all of one moment, whatever changes meanwhile', async (t) => {
    const db = await node(t)
    const keys = Array.from({ length: 3000 }, (_, i) => `k/${String(i).padStart(4, '0')}`)
    const value = 'x'.repeat(2000)
    for (let at = 0; at < keys.length; at += 500) {
      await db.putMany(keys.slice(at, at + 500).map((key) => ({ key, value })))
    }
    await db.put('k/2999', { late: [1] }, { ttl: 60 })
    const before = await db.getEntry('k/2999')
    let pages = 0
    const { pages: found, revision } = await db.scanned({
      range: { prefix: 'k/' },
      pick: (record) => (record.value === undefined ? undefined : record.entry()),
      between: async () => {
        if (pages++ > 0) return
        await db.delete('k/2998')
        await db.put('k/2999', 'changed')
        await db.put('k/29985', 'new')
      },
    })
    const entries = found.flat() as { key: string; ttl: number | null }[]
    // 6 MB of values are more than one page may have.
    assert.ok(found.length > 1)
    assert.deepEqual(
      entries.map(({ key }) => key),
      keys,
    )
    assert.deepEqual({ ...entries.at(-1), ttl: 60 }, { ...before, ttl: 60 })
    assert.equal(revision, before!.revision)
  })

  test('returns only keys that the caller may read, also when its permissions change', async (t) => {
    const db = await node(t, { plugins: { auth: true } })
    const auth = db.plugin('auth')
    const { token: root } = await auth.bootstrap()
    const { id, token } = await auth.createToken({
      name: 'a',
      grants: [{ prefix: 'a/', permissions: ['read'] }],
    })
    await db.with({ token: root }).putMany(['a/1', 'b/1', 'c/1'].map((key) => ({ key, value: 1 })))
    const seen: string[] = []
    const pick: Pick = ({ key }) => (seen.push(key), key)
    let asked: unknown
    const between = async (sees: (key: string) => boolean): Promise<void> => {
      asked = [sees('a/1'), sees('b/1')]
      await auth.setGrants(id, [{ prefix: 'b/', permissions: ['read'] }])
      asked = [asked, [sees('a/1'), sees('b/1')]]
    }
    assert.deepEqual((await db.scanned({ range: {}, pick, between, token })).pages, [['a/1']])
    assert.deepEqual(seen, ['a/1'])
    assert.deepEqual(asked, [
      [true, false],
      [false, true],
    ])
    await fails(
      db.scanned({ range: { prefix: 'c/' }, pick, token }),
      'FORBIDDEN',
      /may not read keys below "c\/"/,
    )
  })

  test('omits expired keys, and passes values through the read hooks', async (t) => {
    const reads = definePlugin({
      name: 'reads',
      version: '1.0.0',
      apiVersion: 1,
      setup: ({ hooks }) => hooks.read.tap((value, { key }) => `${key} was ${String(value)}`),
    })
    const db = (await memoryNode(t, {
      use: [scanner, reads],
      plugins: { scanner: true, reads: true } as never,
    })) as Called
    await db.put('gone', 1, { ttl: 0.001 })
    await db.put('here', 2)
    await until('the key expires', () => db.local.get('gone') === undefined)
    const { pages } = await db.scanned({ range: {}, pick: ({ value }) => value, consistency: 'eventual' })
    assert.deepEqual(pages, [['here was 2']])
  })
})

test('pause yields when the call has used the event loop for a while, and not before', async (t) => {
  useRealClock(t)
  const db = await node(t)
  // The first one counts from the start of the call, which was before `run`.
  const [, ...occupiedMs] = await db.paused()
  assert.ok(Math.min(...occupiedMs) >= 5, occupiedMs.join())
  // Each of them may contain a delay of a busy machine, but not all do.
  assert.ok(Math.min(...occupiedMs) < 100, occupiedMs.join())
})
