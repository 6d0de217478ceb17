// With `auth` on, the checks of `pluginConformance` use a token, or are reported as skipped.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError, type Context, type MethodContext, sleep } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import type { Concord, Store } from '../../../runtime/index.ts'
import { pluginConformance } from '../../../runtime/testing/index.ts'
import { call, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { useRealClock } from '../../support/clock.ts'
import { release, sealing } from '../../support/sealing-plugin.ts'

const othersOff = Object.fromEntries(
  Object.keys(builtins).flatMap((name) => (name === 'auth' ? [] : [[name, false]])),
)

async function conformanceOf(plugin: unknown, options: object, auth: object = { auth: true }) {
  const skipped: string[] = []
  const warnings: string[] = []
  const findings = await pluginConformance(plugin as never, {
    config: { plugins: { ...othersOff, ...auth } },
    onSkipped({ check, reason }) {
      if (!/the config turns|postgres is not set/.test(reason)) skipped.push(`${check}: ${reason}`)
    },
    onWarning: ({ promise, message }) => warnings.push(`${promise} ${message.split(' ')[0]}`),
    ...options,
  })
  return { findings: findings.map(({ rule, message }) => `${rule}: ${message}`), skipped, warnings }
}

const asAdmin = async (db: Concord): Promise<Store> =>
  db.with({ token: (await db.plugin('auth').bootstrap()).token })

test('a release is tested with a token', async (t) => {
  useRealClock(t)
  const exercise = async (service: unknown, db: Concord): Promise<void> =>
    release.exercise(service, await asAdmin(db))
  const sound = await conformanceOf(sealing('none'), { ...release, exercise })
  assert.deepEqual(sound, { findings: [], skipped: [], warnings: [] })
  const { findings } = await conformanceOf(sealing('never-waits'), { ...release, exercise })
  assert.equal(findings.length, 2)
  assert.match(findings[0]!, /^release: sealing in a release on three nodes: .* stores 'cards\/a' unchanged/)
  assert.match(findings[1]!, /^release: sealing in a release under shared: .* stores 'cards\/a' unchanged/)
})

test('a release in which no put is accepted is skipped', async (t) => {
  useRealClock(t)
  const setup = ({ hooks }: Context): void => hooks.write.tap(() => assert.fail('read-only'))
  const { findings, skipped } = await conformanceOf(pluginOf({}, 'sample', { setup }), { next: {} })
  assert.deepEqual(findings, [])
  assert.equal(skipped.filter((line) => /^in a release .*no process has accepted a put/.test(line)).length, 2)
})

test('the promises are checked with a token if a plugin enables auth, and a refused call is skipped', async (t) => {
  useRealClock(t)
  const methods = {
    async writesLate({ store, clock }: MethodContext) {
      await sleep(clock, 20)
      await store.put('written', 1)
    },
    readsAs: ({ store }: MethodContext, { token }: { token: string }) => store.get('written', { token }),
  }
  const exercise = async (_: unknown, db: Concord): Promise<void> => {
    const { token } = await db.plugin('auth').bootstrap()
    await call(db.with({ token }), 'writesLate')
    await call(db, 'readsAs', { token })
  }
  const plugin = pluginOf({}, 'sample', { methods, enables: ['auth'] })
  const { findings, skipped, warnings } = await conformanceOf(plugin, { exercise }, {})
  assert.deepEqual([findings, warnings], [[], ['order writesLate']])
  assert.deepEqual(
    skipped.map((line) => /^the promise (\S+): readsAs .*UNAUTHORIZED/.exec(line)?.[1]),
    ['stall', 'close', 'order', 'full-store'],
  )
})

test('the basic calls reach the hooks, although exercise makes none', async (t) => {
  useRealClock(t)
  const setup = ({ hooks, clock }: Context): void => hooks.write.tap(() => void clock.after(60_000, () => {}))
  const { findings } = await conformanceOf(pluginOf({}, 'sample', { setup }), {})
  assert.match(findings.join('\n'), /^left-behind: .* a timer of ctx.clock/m)
})

test('three nodes are checked with a token, for a plugin that refuses unknown callers', async (t) => {
  useRealClock(t)
  const setup = ({ hooks }: Context): void =>
    hooks.write.tap(({ actor }) => {
      if (actor === undefined) throw new ConcordError('RULE_BROKEN', 'who are you')
    })
  const result = await conformanceOf(pluginOf({}, 'sample', { setup }), {})
  assert.deepEqual(result, { findings: [], skipped: [], warnings: [] })
})

test('a plugin without a slice gets no finding about a slice', async (t) => {
  useRealClock(t)
  // The node fails before it sets the plugin up.
  const broken = pluginOf({}, 'broken', { setup: () => assert.fail('broken') })
  const plugin = pluginOf({}, 'sample', { everyMember: true, requires: ['broken'] })
  const { findings } = await conformanceOf(plugin, { config: { use: [broken], plugins: { broken: true } } })
  assert.deepEqual(
    findings.map((finding) => finding.split(':')[0]),
    ['lifecycle'],
  )
})
