// The calls behind locks, elections, mirrors and the registry are reported as failures only when they fail.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const ttl = 3600

/** Ends each of them in a normal way, and leaves one of each kind to the close of the store. */
async function useEverything(db: Store): Promise<void> {
  await Promise.all(Array.from({ length: 5 }, () => db.lock('job', { ttl }, () => db.put('k', 1))))
  for (const isClosed of [true, false]) {
    const handles = [
      await db.elect('leader', { ttl }),
      await db.elect('leader', { ttl }),
      await db.observeLeader('leader'),
      await db.register('api', { address: 'here', ttl }),
      await db.services('api'),
      await db.mirror({ prefix: 'k' }),
    ]
    if (isClosed) for (const handle of handles.toReversed()) await handle.close()
  }
  for await (const _ of db.watch({ snapshot: true })) break
  for await (const _ of db.query({})) break
  for await (const _ of db.entries()) break
  const abort = new AbortController()
  const watch = db.watch({ snapshot: true, signal: abort.signal })
  await assert.rejects(
    async () => {
      for await (const _ of watch) abort.abort()
    },
    { name: 'AbortError' },
  )
}

for (const kind of ['a node', 'a client']) {
  test(`calls that end normally are reported as OK, through ${kind}`, async (t) => {
    const reported = new Set<string>()
    const ofClient = new Set<number>()
    const listening = definePlugin({
      name: 'listening',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.telemetry.on(
          'call.started',
          ({ call, caller }) => void (caller === 'client' && ofClient.add(call)),
        )
        ctx.telemetry.on('call.finished', ({ call, operation, code }) => {
          ofClient.delete(call)
          reported.add(`${operation} ${code}`)
        })
      },
    })
    const dir = await temporary(t)
    const plugins = { coordination: true, query: true, listening: true }
    const node = await fileNode(t, dir, { use: [listening], plugins })
    const db = kind === 'a node' ? node : await clientOf(t, join(dir, 'data'))
    await useEverything(db)
    await until('a wait has ended', () => [...reported].some((one) => one.startsWith('locks.wait')))
    await db.close()
    // A client does not wait for the node when it closes a stream.
    await until('the calls of the client have ended on the node', () => ofClient.size === 0)
    await node.close()
    assert.deepEqual(
      [...reported].filter((one) => !one.endsWith(' OK')),
      [],
    )
  })
}
