// Whatever the application names may identify a person, and is logged like a key.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import { audited, filesOf } from './log.ts'

const greeter = definePlugin({
  name: 'greeter',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    'greeter.greet': operation({
      summary: 'greet a person',
      input: { person: { type: 'string', description: 'who is greeted' } },
      access: [],
      effect: 'write',
      touches: () => [],
      target: ['person'],
      run: async () => undefined,
    }),
  },
  setup: () => undefined,
})

const SEARCHED = [
  'limit/lovelace',
  'prefix/lovelace',
  'cache-lovelace',
  'channel/lovelace',
  'person/lovelace',
]

/** Makes calls that name a person, and returns the text of the log. */
async function logOfCalls(t: TestContext, plainKeys: boolean): Promise<string> {
  const options = { plainKeys, reads: 1, limits: true, messages: true, cacheItems: true }
  const plugins = { coordination: true, cache: true, 'event-stream': true, http: { port: 0 }, greeter: true }
  const { db, log } = await audited(t, options, { use: [greeter], plugins })
  for (let call = 0; call < 2; call++) await db.limit('limit/lovelace', { limit: 1, window: 60 })
  await db.limits.resetPrefix({ prefix: 'prefix/lovelace' })
  await db.cache('cache-lovelace').set('item/lovelace', 1)
  await db.cache('cache-lovelace').clear()
  await db.publish('channel/lovelace', 1)
  await (await db.lock('lock/lovelace')).release()
  await (db as unknown as { greeter: { greet(input: object): Promise<void> } }).greeter.greet({
    person: 'person/lovelace',
  })
  await db.put('key/lovelace', 1, { ttl: -1 }).catch(() => undefined)
  for (const path of ['kv/lovelace?lovelace=1', 'lovelace', 'kv/lovelace%ZZ'])
    await (
      await fetch(`${db.plugin('http').url}/api/v1/${path}`, { method: 'PUT', body: '{lovelace' })
    ).text()
  for (const key of SEARCHED) assert.notDeepEqual(await db.audit.query({ key }).toArray(), [], key)
  await db.close()
  return [...(await filesOf(log)).values()].join('')
}

test('by default the log names no person, and a search by key finds the entries', async (t) => {
  assert.doesNotMatch(await logOfCalls(t, false), /lovelace/)
})

test('with plainKeys the log has the targets, and a search by key finds them', async (t) => {
  assert.match(await logOfCalls(t, true), /"target":"limit\/lovelace"/)
})
