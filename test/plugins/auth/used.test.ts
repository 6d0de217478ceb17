/**
 * The last use of a token is recorded by the node that accepted it, and is not lost if that is impossible at
 * first.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { Retries } from '../../../plugins/auth/retries.ts'
import { lastUses, TokenUse, usesOf } from '../../../plugins/auth/token-use.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

test('the use of a token is recorded as soon as there is a quorum again', async () => {
  const t = await testCluster({ seed: 3, config: { plugins: { auth: true } } })
  const leader = await t.leader()
  const auth = leader.db.plugin('auth')
  const { id, token } = await auth.bootstrap()
  const usedAt = async () => (await auth.listTokens()).find((one) => one.id === id)!.usedAt
  await leader.db.put('a', 1, { token })
  assert.equal(await usedAt(), null, 'not yet')
  const others = t.nodes.filter(({ name }) => name !== leader.name).map(({ name }) => name)
  for (const name of others) t.crash(name)
  await t.advance(25_000)
  for (const name of others) await t.start(name)
  await t.advance(40_000)
  assert.ok((await usedAt())! > 0)
  await t.close()
})

test('the recorded use of a token is deleted with the token', async () => {
  let ctx!: Context
  let use!: TokenUse
  const host = definePlugin({
    name: 'host',
    version: '1.0.0',
    apiVersion: 1,
    setup(given) {
      ctx = given
      use = new TokenUse(given, new Retries(given))
      given.onReady(() => use.begin())
    },
  })
  const t = await testCluster({
    nodes: 1,
    seed: 1,
    config: { use: [host], plugins: { host: true } as object },
  })
  const { space } = ctx
  await t.settle(space.put('token/brief', {}, { ttl: 60 }))
  await t.settle(space.put('token/lasting', {}))
  await t.settle(space.put('token/revoked', {}))
  for (const id of ['brief', 'lasting', 'revoked', 'gone']) use.note(id)
  await t.settle(space.delete('token/revoked'))
  await t.advance(20_000)
  assert.deepEqual([...(await t.settle(lastUses(space, Infinity))).keys()], ['brief', 'lasting'])
  assert.deepEqual(usesOf(space, 'brief'), ['used/brief/n1'])
  await t.advance(60_000)
  assert.deepEqual([...(await t.settle(lastUses(space, Infinity))).keys()], ['lasting'])
  await t.close()
})

test('only the latest uses of a token are kept, however many names its nodes have had', async (context) => {
  let ctx!: Context
  let use!: TokenUse
  const setup = (given: Context): void => {
    ctx = given
    use = new TokenUse(given, new Retries(given))
    given.onReady(() => use.begin())
  }
  const host = definePlugin({ name: 'host', version: '1.0.0', apiVersion: 1, setup })
  const t = await testCluster({ nodes: 1, config: { use: [host], plugins: { host: true } as object } })
  context.after(() => t.close())
  const { space } = ctx
  await t.settle(space.put('token/app', {}))
  for (let atMs = 10; atMs < 40; atMs++) await t.settle(space.put(`used/app/gone-${atMs}`, atMs))
  use.note('app')
  await t.advance(20_000)
  const latest = Array.from({ length: 15 }, (_, at) => `used/app/gone-${25 + at}`)
  assert.deepEqual(usesOf(space, 'app'), [...latest, 'used/app/n1'])
})

test('a use under a wrong date is not shown in the future, and later uses are recorded', async (context) => {
  const YEAR_MS = 365 * 86_400_000
  let skewMs = YEAR_MS
  let ctx!: Context
  let use!: TokenUse
  const setup = (given: Context): void => {
    ctx = given
    const clock = { monotonicMs: () => ctx.clock.monotonicMs(), wallMs: () => ctx.clock.wallMs() + skewMs }
    use = new TokenUse({ clock, space: ctx.space, node: ctx.node } as Context, new Retries(given))
    given.onReady(() => use.begin())
  }
  const host = definePlugin({ name: 'host', version: '1.0.0', apiVersion: 1, setup })
  const t = await testCluster({ nodes: 1, config: { use: [host], plugins: { host: true } as object } })
  context.after(() => t.close())
  const lastUse = async (nowMs: number) => (await t.settle(lastUses(ctx.space, nowMs))).get('app')
  await t.settle(ctx.space.put('token/app', {}))
  await t.settle(ctx.space.put('used/app/replaced', ctx.clock.wallMs() + YEAR_MS))
  use.note('app')
  await t.advance(60_000)
  skewMs = 0
  const correctedMs = ctx.clock.wallMs()
  assert.equal(await lastUse(correctedMs), correctedMs)
  use.note('app')
  const usedMs = ctx.clock.wallMs()
  await t.advance(120_000)
  assert.equal(await lastUse(ctx.clock.wallMs()), usedMs)
})
