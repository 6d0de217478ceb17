/** The provider of flags, through @openfeature/server-sdk. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import {
  type Client,
  OpenFeature,
  type Provider,
  ProviderEvents,
  TypedInMemoryProvider,
} from '@openfeature/server-sdk'
import { flagProvider } from '../../../runtime/adapters/openfeature.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'
import { withMethods } from './socket.io-servers.ts'

// Every test with a mirror stops the clock: a watch cancels its last timer a turn later, perhaps on the next test's clock.
const config = { plugins: { 'event-stream': true } }

async function clientOf(t: TestContext, provider: Provider, domain = t.name): Promise<Client> {
  atEnd(t, () => OpenFeature.clearProviders())
  await OpenFeature.setProviderAndWait(domain, provider)
  const ignore = () => undefined
  return OpenFeature.getClient(domain).setLogger({ error: ignore, warn: ignore, info: ignore, debug: ignore })
}

async function evaluateAll(client: Client, flag: string): Promise<unknown[]> {
  const all = await Promise.all([
    client.getBooleanDetails(flag, false),
    client.getStringDetails(flag, 'default'),
    client.getNumberDetails(flag, -1),
    client.getObjectDetails(flag, { isDefault: true }),
  ])
  return all.map(({ value, variant, reason, errorCode }) => ({ value, variant, reason, errorCode }))
}

for (const seed of seeds(20)) {
  test(`flags evaluate like those of the in-memory provider (seed ${seed})`, async (t) => {
    stopSystemClock(t)
    const db = await memoryNode(t, config)
    const random = new Stream(seed, 'flags')
    const value = () => random.pick([true, false, 0, 1.5, '', 'on', null, [1], { a: { b: 2 } }])
    const flags: Record<string, never> = {}
    for (let n = 0; n < 30; n++) {
      const variants = { a: value(), b: value() }
      const flag = {
        variants,
        defaultVariant: random.pick(['a', 'b', 'b', 'c']),
        disabled: random.chance(0.1),
      }
      flags[`f${n}`] = flag as never
      await db.put(`flags/f${n}`, flag)
    }
    const expected = await clientOf(t, new TypedInMemoryProvider(flags), 'memory')
    const actual = await clientOf(t, flagProvider(db))
    for (const flag of [...Object.keys(flags), 'absent', '', 'x'.repeat(2000)]) {
      assert.deepEqual(await evaluateAll(actual, flag), await evaluateAll(expected, flag), flag)
    }
    assert.equal(actual.providerStatus, 'READY')
  })
}

test("a flag without a default variant gives the caller's default", async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, config)
  const variants = { on: true, off: false }
  await db.put('flags/null', { variants, defaultVariant: null })
  await db.put('flags/omitted', { variants })
  const client = await clientOf(t, flagProvider(db))
  const defaults = [false, 'default', -1, { isDefault: true }].map((value) => ({
    value,
    variant: undefined,
    reason: 'DEFAULT',
    errorCode: undefined,
  }))
  assert.deepEqual(await evaluateAll(client, 'null'), defaults)
  const asObject = { ...defaults[3], value: { variants }, reason: 'STATIC' }
  assert.deepEqual(await evaluateAll(client, 'omitted'), [...defaults.slice(0, 3), asObject])
})

test('an evaluation has the booleans, strings and numbers of flagMetadata', async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, config)
  const allowed = { owner: 'web', version: 2, isTrial: false }
  const flag = {
    variants: { on: true },
    defaultVariant: 'on',
    flagMetadata: { ...allowed, nested: {}, none: null },
  }
  const cases = [
    [flag, 'STATIC', allowed],
    [{ ...flag, disabled: true }, 'DISABLED', allowed],
    [{ ...flag, defaultVariant: null }, 'DEFAULT', allowed],
    [{ ...flag, flagMetadata: null }, 'STATIC', {}],
    [{ ...flag, flagMetadata: 'text' }, 'STATIC', {}],
    [true, 'STATIC', {}],
  ] as const
  await db.putMany(cases.map(([value], at) => ({ key: `flags/${at}`, value })))
  const client = await clientOf(t, flagProvider(db))
  for (const [at, [, ...expected]] of cases.entries()) {
    const { reason, flagMetadata } = await client.getBooleanDetails(String(at), false)
    assert.deepEqual([reason, flagMetadata], expected, `case ${at}`)
  }
})

test("a flag is switched off by flagd's state, and by any truthy disabled", async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, config)
  const metadata = { owner: 'web' }
  const cases = [
    [{ state: 'ENABLED' }, true, 'STATIC'],
    [{ state: 'DISABLED' }, false, 'DISABLED'],
    [{ state: 'disabled' }, false, 'DISABLED'],
    [{ state: 'DISABLED', disabled: false }, false, 'DISABLED'],
    [{ state: 'ENABLED', disabled: 1 }, false, 'DISABLED'],
  ] as const
  const flag = { variants: { on: true, off: false }, defaultVariant: 'on', metadata }
  await db.putMany(cases.map(([fields], at) => ({ key: `flags/${at}`, value: { ...flag, ...fields } })))
  const client = await clientOf(t, flagProvider(db))
  for (const [at, [, ...expected]] of cases.entries()) {
    const { value, reason, flagMetadata } = await client.getBooleanDetails(String(at), false)
    assert.deepEqual([value, reason, flagMetadata], [...expected, metadata], `case ${at}`)
  }
})

test('the change event names the flags of a transaction when they are readable', async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, config)
  const client = await clientOf(t, flagProvider(db, { prefix: 'app/' }))
  const seen = Promise.withResolvers<unknown>()
  client.addHandler(ProviderEvents.ConfigurationChanged, (details) => {
    const values = [client.getBooleanValue('dark', false), client.getNumberValue('size', 0)]
    seen.resolve(Promise.all(values).then((read) => [details?.flagsChanged, ...read]))
  })
  await db.put('other', 1)
  await db.putMany([
    { key: 'app/dark', value: true },
    { key: 'app/size', value: 3 },
  ])
  assert.deepEqual(await seen.promise, [['dark', 'size'], true, 3])
  const { value, errorCode } = await client.getStringDetails('dark', 'default')
  assert.deepEqual([value, errorCode, client.providerStatus], ['default', 'TYPE_MISMATCH', 'READY'])
})

test('initialization ends at its deadline, and the provider becomes ready later', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, config)
  await db.put('flags/dark', true)
  const opening = Promise.withResolvers<Store>()
  const refused = assert.rejects(clientOf(t, flagProvider(opening.promise, { timeoutMs: 100 })), {
    code: 'TIMEOUT',
  })
  await clock.advance(100)
  await refused
  const client = OpenFeature.getClient(t.name)
  assert.equal((await client.getBooleanDetails('dark', false)).errorCode, 'PROVIDER_NOT_READY')
  opening.resolve(db)
  await until('the provider is ready', () => client.providerStatus.valueOf() === 'READY')
  assert.equal(await client.getBooleanValue('dark', false), true)
})

test('initialization names a missing plugin', async (t) => {
  await assert.rejects(clientOf(t, flagProvider(await memoryNode(t))), { code: 'PLUGIN_NOT_ENABLED' })
})

test('flags stay while the node is down, and a revoked token is an error of the provider', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const withAuth = { plugins: { ...config.plugins, auth: { embedded: 'trusted' } } } as const
  const first = await fileNode(t, dir, withAuth)
  const grants = [{ prefix: 'flags/', permissions: ['read'] as const }]
  const { token, id } = await first.plugin('auth').createToken({ name: 'app', grants })
  await first.put('flags/dark', true)
  const remote = await connect(join(dir, 'data'), { token, timeoutMs: 3_600_000 })
  atEnd(t, () => remote.close())
  const client = await clientOf(t, flagProvider(remote))
  const becomes = (status: string) =>
    clock.advanceUntil(status, () => client.providerStatus.valueOf() === status, 250)

  await first.close()
  await becomes('STALE')
  const { value, reason } = await client.getBooleanDetails('dark', false)
  assert.deepEqual([value, reason], [true, 'STALE'])
  const second = await fileNode(t, dir, withAuth)
  await becomes('READY')
  await second.plugin('auth').revokeToken(id)
  await becomes('ERROR')
  assert.equal(await client.getBooleanValue('dark', false), true)
})

test('the provider recovers from a refused token, and announces what it has missed', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { ...config.plugins, auth: { embedded: 'trusted' } } })
  const grants = [{ prefix: 'flags/', permissions: ['read'] as const }]
  const { token, id } = await db.tokens.create({ name: 'app', grants: [] })
  await db.putMany(['stop', 'gone', 'same'].map((name) => ({ key: `flags/${name}`, value: false })))
  await assert.rejects(clientOf(t, flagProvider(db.with({ token }))), { code: 'FORBIDDEN' })
  const client = OpenFeature.getClient(t.name)
  const becomes = (status: string) =>
    clock.advanceUntil(status, () => client.providerStatus.valueOf() === status, 250)
  await db.tokens.grant({ id, grants })
  await becomes('READY')

  const events: unknown[] = []
  client.addHandler(ProviderEvents.Error, () => events.push('error'))
  client.addHandler(ProviderEvents.ConfigurationChanged, (details) =>
    events.push(details?.flagsChanged?.toSorted()),
  )
  await db.tokens.grant({ id, grants: [] })
  await becomes('ERROR')
  await db.put('flags/stop', true)
  await db.delete('flags/gone')
  for (let attempt = 0; attempt < 3; attempt++) await clock.advance(5000)
  const read = async () => {
    const { value, reason } = await client.getBooleanDetails('stop', true)
    return [value, reason]
  }
  assert.deepEqual(await read(), [false, 'STALE'])
  await db.tokens.grant({ id, grants })
  await becomes('READY')
  assert.deepEqual(await read(), [true, 'STATIC'])
  assert.deepEqual(events, ['error', ['gone', 'stop']])
})

test('the status is FATAL if the promise of the store rejects', async (t) => {
  const error = new Error('no store')
  await assert.rejects(clientOf(t, flagProvider(Promise.reject(error))), error)
  await until('the status is FATAL', () => OpenFeature.getClient(t.name).providerStatus.valueOf() === 'FATAL')
})

test("a flag with a part that the provider cannot honour gives the caller's default, and an error", async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, config)
  const targeting = { if: [{ '==': [{ var: 'region' }, 'eu'] }, 'off', null] }
  const cases = [
    [{ targeting }, 'PARSE_ERROR'],
    [{ targeting: JSON.stringify(targeting) }, 'PARSE_ERROR'],
    [{ enabled: false }, 'PARSE_ERROR'],
    [{ state: 'OFF' }, 'PARSE_ERROR'],
    [{ $comment: 'a', variants: { $comment: 'b', on: true }, targeting: { $comment: 'c' } }, 'STATIC'],
    [{ targeting: { $comment: 'c', ...targeting } }, 'PARSE_ERROR'],
    [{ state: 'DISABLED', targeting }, 'DISABLED'],
    [{ state: 'ENABLED', targeting: {}, description: 'for all' }, 'STATIC'],
  ] as const
  for (const [index, [fields]] of cases.entries())
    await db.put(`flags/${index}`, { variants: { on: true, off: false }, defaultVariant: 'on', ...fields })
  await db.put('flags/object', { variants: { on: {} }, targeting })
  const client = await clientOf(t, flagProvider(db))
  for (const [index, [, outcome]] of cases.entries()) {
    const { value, errorCode, reason } = await client.getBooleanDetails(String(index), false)
    assert.deepEqual([value, errorCode ?? reason], [outcome === 'STATIC', outcome], `flag ${index}`)
  }
  assert.match((await client.getObjectDetails('object', {})).errorMessage!, /its field "targeting"/)
})

test('the provider is ready again, with the same mirror, each time that too many flags fit again', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, config)
  const mirror = t.mock.fn((options: { prefix: string }) => db.mirror({ ...options, maxKeys: 1 }))
  await db.put('flags/a', true)
  const client = await clientOf(t, flagProvider(withMethods(db, { mirror: mirror as Store['mirror'] })))
  const becomes = (status: string) =>
    clock.advanceUntil(status, () => client.providerStatus.valueOf() === status, 250)
  for (const value of [false, true]) {
    await db.put('flags/b', true)
    await becomes('ERROR')
    await db.put('flags/a', value)
    await db.delete('flags/b')
    await becomes('READY')
    assert.equal(await client.getBooleanValue('a', !value), value)
  }
  assert.equal(mirror.mock.callCount(), 1)
})
