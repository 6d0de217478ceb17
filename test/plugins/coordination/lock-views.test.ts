// Waiters that call through views of one store share their stream, as far as they are the same caller.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { clientOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const KINDS: Readonly<Record<string, (t: TestContext, dir: string, config: Config) => Promise<Store>>> = {
  'a node': fileNode,
  'a client': async (t, dir, config) => (await fileNode(t, dir, config), clientOf(t, join(dir, 'data'))),
  'a shared store': async (t, dir, config) => {
    const db = await openParty({ ...config, storage: { dir }, log: { level: 'silent' } })
    atEnd(t, () => db.close())
    return db
  },
}

for (const [kind, openStore] of Object.entries(KINDS)) {
  test(`views of ${kind} share a stream for each token, whatever happens to their signals`, async (t) => {
    /** The locks of the latest stream, by its token. */
    const streams = new Map<unknown, string>()
    const tokens = definePlugin({
      name: 'tokens-seen',
      version: '1.0.0',
      apiVersion: 1,
      callOptions: ['token'],
      setup: (ctx) =>
        ctx.hooks.authorize.tap(({ operation, access, options }) => {
          if (operation !== 'locks.wait') return
          const names = new Set(access.map((one) => (Object(one).prefix as string).split('/')[1]!))
          streams.set(Object(options).token, [...names].sort().join())
        }),
    })
    const config = { use: [tokens], plugins: { coordination: true, 'tokens-seen': true } }
    const db = await openStore(t, await temporary(t), config)
    const ttl = 3600
    const holders = await Promise.all(['a1', 'a2', 'a3', 'b1', 'b2'].map((name) => db.lock(name, { ttl })))
    const wait = (name: string, signal = new AbortController().signal): Promise<string> =>
      db.with({ token: name[0], signal }).lock(name, { ttl, signal }, () => name)

    const abort = new AbortController()
    const first = wait('a1', abort.signal)
    await until('the first view has opened the stream', () => streams.get('a') === 'a1')
    const others = ['a2', 'b1', 'b2'].map((name) => wait(name))
    await until(
      'each token has one stream',
      () => streams.get('a') === 'a1,a2' && streams.get('b') === 'b1,b2',
    )
    abort.abort()
    await assert.rejects(first, { name: 'AbortError' })
    others.push(wait('a3'))
    await until('the stream is opened again', () => streams.get('a') === 'a2,a3')
    for (const holder of holders) await holder.release()
    assert.deepEqual(await Promise.all(others), ['a2', 'b1', 'b2', 'a3'])
  })
}
