// A node at its quota, in a process with a small heap, survives bursts of every kind of read.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { readEndpointFile } from '../../../runtime/protocol/socket-path.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { RawClient } from '../../support/endpoint.ts'
import { rounds } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'

const FIXTURE = new URL('fixtures/small-heap-node.js', import.meta.url)
/**
 * As docs/deploy.md advises. On a large machine the young generation would be larger than the old one. Garbage that arises while V8
 * marks survives that collection, so slow marking could then end the process although its live objects fit.
 */
const HEAP = ['--max-old-space-size=64', '--max-semi-space-size=8']
/** Decoded, the copies of one burst are more than the node has left of its heap. Text is the cheapest to decode. */
const TEXT = 'x'.repeat(500_000)
/** A scan holds one decoded value at a time, so `count` needs only some of the keys: those with this prefix. */
const COUNTED = 'doc/counted/'
const KEYS = Array.from({ length: 8 }, (_, at) => `${at < rounds(2, 8) ? COUNTED : 'doc/other/'}${at}`)
/** One burst for each way on which a value passes the hook. */
const WITH_HOOK: ReadonlySet<string> = new Set(['get', 'sorted', 'HTTP bulk'])
/** Longer than the node's `timeoutMs`, and shorter than the limit of a test, which would not name the step. */
const STEP_MS = 150_000

async function first(stream: AsyncIterable<unknown>, records: number): Promise<void> {
  let left = records
  for await (const _ of stream) if (--left === 0) return
}

// `keys` fills the default quota of the heap; the others fill `limits.memoryBytes`.
for (const mode of ['keys', 'hook']) {
  test(`bursts of reads are all answered within a heap of 64 MiB (${mode})`, async (t) => {
    const dir = await temporary(t)
    const child = fork(FIXTURE, [dir, mode], {
      execArgv: [...HEAP, '--expose-gc'],
      silent: true,
    })
    let stderr = ''
    child.stderr!.on('data', (chunk: Buffer) => (stderr += chunk.toString()))
    const closed = once(child, 'close')
    atEnd(t, async () => void (child.kill('SIGKILL'), await closed))
    /** A watch or a message would wait for a dead node for ever. */
    const step = async <T>(name: string, work: Promise<T>): Promise<T> => {
      const died = closed.then(([code, signal]) =>
        assert.fail(
          `the node has ended with ${code ?? signal} in ${name}: ${/FATAL.*/.exec(stderr)?.[0] ?? stderr}`,
        ),
      )
      await until(`${name} has ended`, () => Promise.race([work.then(() => true), died]), STEP_MS)
      return work
    }
    const [{ url }] = await step('the start', once(child, 'message'))
    const db = await connect(dir)
    atEnd(t, () => db.close())
    const [written] = await db.putMany(KEYS.map((key, n) => ({ key, value: { n, text: TEXT } })))
    const fill = async (): Promise<never> => {
      for (let at = 0; ; at++) {
        if (mode === 'hook') await db.put(`filler/${at}`, randomBytes(256 * 1024))
        else
          await db.putMany(
            Array.from({ length: 200 }, (_, n) => ({ key: `filler/${at}/${n}`.padEnd(1000), value: 0 })),
          )
      }
    }
    await assert.rejects(fill, { code: 'MEMORY_FULL' })

    const http = async (path: string, body?: object): Promise<void> => {
      const post = {
        method: 'POST',
        body: JSON.stringify(body),
        headers: { 'content-type': 'application/json' },
      }
      const response = await fetch(`${url}/api/v1${path}`, body === undefined ? {} : post)
      await response.arrayBuffer()
      assert.equal(response.status, 200)
    }
    const prefix = 'doc/'
    const heapBytes = async (): Promise<number> => (
      child.send('heap'),
      (await step('a collection', once(child, 'message')))[0]
    )
    const before = await heapBytes()
    const { revision: last } = await db.delete(mode === 'hook' ? 'filler/0' : 'filler/0/0'.padEnd(1000))
    const readHistory = async (): Promise<void> => {
      for await (const { revision } of db.watch({ prefix: 'filler/0', after: 0 })) {
        if (revision < last) continue
        const grown = (await heapBytes()) - before
        assert.ok(grown < 4e6, `a watch that has read the history keeps ${grown} bytes of the heap`)
        break
      }
    }
    await step('the watch of the history', readHistory())
    const bursts: Readonly<Record<string, readonly [count: number, read: () => Promise<unknown>]>> = {
      get: [80, () => db.get(KEYS[0]!)],
      getMany: [10, () => db.getMany(KEYS)],
      putIf: [80, () => db.putIf(KEYS[0]!, 1, { ifAbsent: true })],
      increment: [80, () => assert.rejects(db.increment(KEYS[0]!), { code: 'INVALID_VALUE' })],
      entries: [10, () => first(db.entries({ prefix }), 1)],
      sorted: [10, () => first(db.query({ prefix, order: { by: 'n' } }), 1)],
      count: [120, () => db.count({ prefix: COUNTED, where: { path: 'n', gte: 0 } })],
      history: [80, () => db.history({ key: KEYS[0]!, limit: 1 })],
      revert: [120, () => db.revert({ key: KEYS[0]!, revision: written!.revision, ifRevision: 0 })],
      watch: [10, () => first(db.watch({ prefix, after: 0 }), 2)],
      'HTTP get': [10, () => http(`/kv?key=${KEYS[0]}&consistency=strong`)],
      'HTTP bulk': [10, () => http('/kv/bulk/get', { keys: KEYS })],
    }
    for (const [name, [count, read]] of Object.entries(bursts)) {
      if (mode === 'hook' && !WITH_HOOK.has(name)) continue
      const burst = Promise.all(Array.from({ length: count }, read)).catch(async (error: unknown) => {
        // A connection ends before the process does: if the node has died, `step` says why.
        await db.status().catch(() => until(`the node ends after ${String(error)}`, () => closed))
        throw error
      })
      await assert.doesNotReject(step(name, burst), name)
    }

    const { path: socketPath } = (await readEndpointFile(dir))!
    for (let clients = 0; clients < 3; clients++) {
      const stuck = new RawClient(t, socketPath)
      await stuck.sendHello()
      stuck.socket.pause()
      for (let id = 1; id <= 200; id++) stuck.send({ id, head: { method: 'getMany', keys: KEYS } })
    }
    await db.delete(KEYS[1]!)
    assert.deepEqual(await step('the last read', db.get(KEYS[0]!)), { n: 0, text: TEXT })
  })
}
