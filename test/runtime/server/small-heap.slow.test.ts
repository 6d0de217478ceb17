// A node at its quota, in a process with a small heap, survives bursts of every kind of read.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { RawClient } from '../../support/endpoint.ts'
import { rounds } from '../../support/repeats.ts'

const FIXTURE = new URL('fixtures/small-heap-node.ts', import.meta.url)
/** Decoded, the copies of one burst are more than the node has left of its heap. Text is the cheapest to decode. */
const TEXT = 'x'.repeat(500_000)
/** A scan holds one decoded value at a time, so `count` needs only some of the keys: those with this prefix. */
const COUNTED = 'doc/counted/'
const KEYS = Array.from({ length: 8 }, (_, at) => `${at < rounds(2, 8) ? COUNTED : 'doc/other/'}${at}`)
/** One burst for each way on which a value passes the hook. */
const WITH_HOOK: ReadonlySet<string> = new Set(['get', 'sorted', 'HTTP bulk'])

async function first(stream: AsyncIterable<unknown>, records: number): Promise<void> {
  let left = records
  for await (const _ of stream) if (--left === 0) return
}

// `keys` fills the default quota of the heap; the others fill `limits.memoryBytes`.
for (const mode of ['keys', 'hook']) {
  test(`bursts of reads are all answered within a heap of 64 MiB (${mode})`, async (t) => {
    const dir = await temporary(t)
    const child = fork(FIXTURE, [dir, mode], {
      execArgv: ['--max-old-space-size=64', '--expose-gc'],
      silent: true,
    })
    let stderr = ''
    child.stderr!.on('data', (chunk: Buffer) => (stderr += chunk.toString()))
    const closed = once(child, 'close')
    atEnd(t, async () => void (child.kill('SIGKILL'), await closed))
    const died = closed.then(() =>
      assert.fail(`the node has ended: ${/FATAL.*/.exec(stderr)?.[0] ?? stderr}`),
    )
    const [{ url, socketPath }] = await Promise.race([once(child, 'message'), died])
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
    const heapBytes = async (): Promise<number> => (child.send('heap'), (await once(child, 'message'))[0])
    const before = await heapBytes()
    const { revision: last } = await db.delete(mode === 'hook' ? 'filler/0' : 'filler/0/0'.padEnd(1000))
    for await (const { revision } of db.watch({ prefix: 'filler/0', after: 0 })) {
      if (revision < last) continue
      const grown = (await heapBytes()) - before
      assert.ok(grown < 4e6, `a watch that has read the history keeps ${grown} bytes of the heap`)
      break
    }
    const bursts: Readonly<Record<string, readonly [count: number, read: () => Promise<unknown>]>> = {
      get: [80, () => db.get(KEYS[0]!)],
      getMany: [10, () => db.getMany(KEYS)],
      putIf: [80, () => db.putIf(KEYS[0]!, 1, { ifAbsent: true })],
      increment: [80, () => db.increment(KEYS[0]!)],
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
        // A connection ends before the process does: if the node has died, `died` says why.
        await db.status().catch(() => died)
        throw error
      })
      await assert.doesNotReject(Promise.race([burst, died]), name)
    }

    for (let clients = 0; clients < 3; clients++) {
      const stuck = new RawClient(t, socketPath)
      await stuck.sendHello()
      stuck.socket.pause()
      for (let id = 1; id <= 200; id++) stuck.send({ id, head: { method: 'getMany', keys: KEYS } })
    }
    await db.delete(KEYS[1]!)
    assert.deepEqual(await Promise.race([db.get(KEYS[0]!), died]), { n: 0, text: TEXT })
  })
}
