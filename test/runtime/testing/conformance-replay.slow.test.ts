// `pluginConformance` reports variants of the example plugins whose bug shows only at the keys that `exercise` writes.

import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { type Plugin, type Slice, type SliceChange, definePlugin } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { type Finding, pluginConformance } from '../../../runtime/testing/index.ts'
import { type Project, project } from '../../engine/plugin-host/project.ts'

let at: Project
before(() => {
  at = project()
})
after(() => at[Symbol.dispose]())

async function example<Module>(name: string): Promise<Module> {
  const source = new URL(`../../../docs/examples/concord-plugin-${name}/src`, import.meta.url)
  cpSync(source, at.path(name), { recursive: true })
  return (await import(pathToFileURL(at.path(`${name}/index.ts`)).href)) as Module
}

type WithSlice = Plugin & { readonly slice: Slice<unknown, unknown> }
type Bug = (change: SliceChange) => unknown

interface Quotas {
  readonly quotas: Record<'set' | 'remove', (input: { tenant: string }) => Promise<unknown>>
}

/** The plugin of the tutorial, which also stores the result of `bug` when a key of a tenant changes. */
async function quotasWith(bug: Bug): Promise<WithSlice> {
  const { default: plugin } = await example<{ default: WithSlice }>('quotas')
  const { slice } = plugin
  const change: typeof slice.change = (space, given, meta) => {
    const tenant = space.get<object>('acme')
    if (tenant !== undefined && given.key.startsWith('acme:'))
      space.put('acme', { ...tenant, last: bug(given) })
    return slice.change!(space, given, meta)
  }
  return { ...plugin, slice: { ...slice, change } }
}

/** Removes the tenant in the end, so that only a replay in order reaches the bug. */
async function exercise(_: unknown, db: Concord): Promise<void> {
  const { quotas } = db as unknown as Quotas
  await quotas.set({ tenant: 'acme' })
  await db.put('acme:a', { price: 1 })
  await db.increment('acme:n')
  await quotas.remove({ tenant: 'acme' })
}

let count = 0
const seen = new Set<string>()
const DIVERGES = /a put of \{ price: 1 \} at the key 'acme:a' leads to another state on a second node/
const BUGS: readonly (readonly [what: string, bug: Bug, rule: Finding['rule'], message: RegExp])[] = [
  ['a random number', () => Math.random(), 'slice-deterministic', DIVERGES],
  ['a rare chance', () => Math.random() < 1e-4, 'slice-deterministic', DIVERGES],
  [
    'whether its module has seen a key',
    ({ key }) => seen.size < seen.add(key).size,
    'slice-deterministic',
    /change acts differently/,
  ],
  ['the date', () => new Date().getFullYear(), 'slice-deterministic', DIVERGES],
  ['the hour', () => new Date().getUTCHours(), 'slice-deterministic', DIVERGES],
  ['a variable of its module', () => count++, 'slice-deterministic', DIVERGES],
  [
    'the time of an increment',
    ({ key }) => key === 'acme:n' && Date.now(),
    'slice-deterministic',
    /increment of the key 'acme:n'/,
  ],
  [
    'the time of an expiry',
    ({ type }) => type === 'expire' && Date.now(),
    'slice-deterministic',
    /expiry of the key 'acme:a'/,
  ],
  [
    'the length of JSON',
    ({ value }) => JSON.stringify(value ?? null).length,
    'slice-total',
    /12n.* at the key 'acme:a'.*BigInt/,
  ],
]

for (const [what, bug, rule, message] of BUGS) {
  test(`quotas is reported if it stores ${what}`, async () => {
    const findings = await pluginConformance(await quotasWith(bug), { exercise })
    assert.deepEqual(
      findings.map((finding) => finding.rule),
      [rule],
    )
    assert.match(findings[0]!.message, message)
  })
}

for (const name of ['check', 'configure'] as const) {
  test(`quotas is reported if only the first call of ${name} refuses or writes`, async () => {
    const { default: plugin } = await example<{ default: WithSlice }>('quotas')
    let calls = 0
    const bugs: Pick<WithSlice['slice'], typeof name> = {
      check: (_, { key }) => (key === 'acme:a' && calls++ === 0 ? 'not yet' : undefined),
      configure: (space) => void (calls++ === 0 && space.put('first', { keys: 0, bytes: 0 })),
    }
    const broken = { ...plugin, slice: { ...plugin.slice, [name]: bugs[name] } }
    const findings = await pluginConformance(broken, { exercise: (_, db) => exercise(_, db).catch(() => {}) })
    assert.match(findings[0]?.message ?? '', new RegExp(`^${name} acts differently`))
  })
}

test('a slice gets the writes before its first command, but not those that the store refuses', async () => {
  const plugin = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      storedValues: true,
      apply: (space, _command: null) => space.put('state', { changes: 0 }),
      change: (space) => {
        space.put('state', { changes: (space.get<{ changes: number }>('state')?.changes ?? 0) + 1 })
        return undefined
      },
    },
    setup: (ctx) => ({ start: () => ctx.slice.propose(null) }),
  })
  const findings = await pluginConformance(plugin, {
    config: { plugins: { auth: false, http: false, otel: false, prometheus: false, console: false } },
    async exercise(service, db) {
      await db.put('early', 1)
      await service.start()
      await db.put('late', 1)
      await assert.rejects(db.put('late', Symbol('invalid') as never))
    },
    onSkipped() {},
  })
  assert.deepEqual(findings, [])
})

/** Checks a correct plugin whose slice stores its latest command, and expects no finding. */
async function expectNoFinding(use: (propose: (command: unknown) => Promise<unknown>) => Promise<unknown>) {
  const plugin = definePlugin({
    name: 'latest',
    version: '1.0.0',
    apiVersion: 1,
    slice: { version: 1, apply: (space, command: unknown) => space.put('latest', command as never) },
    setup: (ctx) => ({ propose: (command: unknown) => ctx.slice.propose(command) }),
  })
  const findings = await pluginConformance(plugin, {
    config: { plugins: { auth: false, http: false, otel: false, prometheus: false, console: false } },
    exercise: ({ propose }) => use(propose),
    onSkipped() {},
  })
  assert.deepEqual(findings, [])
}

test('the state of a slice may be larger than one piece of a snapshot', () =>
  expectNoFinding(async (propose) => {
    for (const letter of 'ab') await propose(letter.repeat(100_000))
  }))

test('a slice is not blamed for a command that the store refuses', () =>
  expectNoFinding(async (propose) => {
    await propose('valid')
    await assert.rejects(propose({ run() {} }), { code: 'INVALID_VALUE' })
    await assert.rejects(propose('x'.repeat(2 ** 21)), { code: 'VALUE_TOO_LARGE' })
  }))

test('a command may be a byte array, or an object with many fields', () =>
  expectNoFinding(async (propose) => {
    await propose(new Uint8Array(200_000))
    await propose(Object.fromEntries(Array.from({ length: 2000 }, (_, n) => [`field${n}`, n])))
  }))
