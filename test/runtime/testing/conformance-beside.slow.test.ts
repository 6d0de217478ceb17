/** `pluginConformance` runs a plugin beside the built-in ones, on a client and on three nodes, and names what breaks. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { describe, test } from 'node:test'
import { deserialize, serialize } from 'node:v8'
import { ConcordError, type Context, type Plugin, definePlugin, operation } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import type { Concord } from '../../../runtime/index.ts'
import { BUILTINS } from '../../../runtime/testing/conformance/beside/probes.ts'
import { conformance } from '../../../runtime/testing/conformance/index.ts'
import { Inventory } from '../../../runtime/testing/conformance/left-behind.ts'
import {
  type ConformanceOptions,
  type Finding,
  type Skipped,
  pluginConformance,
} from '../../../runtime/testing/index.ts'

type Ctx = Context<unknown, unknown>

const pluginOf = (setup: (ctx: Ctx) => unknown, more: object = {}): Plugin =>
  definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, setup, ...more })
const everywhere = (setup: (ctx: Ctx) => unknown): Plugin => pluginOf(setup, { everyMember: true })
const withSlice = (slice: object): Plugin =>
  pluginOf(() => {}, { slice: { version: 1, apply: () => 0, ...slice } })
const commands = [{}]

/** The plugins below concern only these keys, which the test can learn only from `exercise`. */
const isSecret = (key: string): boolean => key.startsWith('secret/')

async function exercise(_: unknown, db: Concord): Promise<void> {
  await db.put('secret/a', { pin: 1234, at: new Date(0), tags: new Map([[1, Buffer.from('x')]]) })
  await db.put('secret/a', { pin: 5678 })
  await db.put('secret/flag', false)
}

function onPut({ hooks }: Ctx, change: (value: unknown, key: string) => unknown): void {
  hooks.write.tap(({ writes }) => ({
    writes: writes.map((write) =>
      write.op === 'put' && isSecret(write.key) ? { ...write, value: change(write.value, write.key) } : write,
    ),
  }))
}

const seal = (value: unknown, secret = 'one'): object => ({
  secret,
  sealed: serialize(value).toString('hex'),
})

function unseal(stored: unknown, secret = 'one'): unknown {
  const found = stored as { secret?: string; sealed?: string } | null
  if (found?.sealed === undefined) return undefined
  if (found.secret !== secret) throw new Error('wrong secret')
  return deserialize(Buffer.from(found.sealed, 'hex'))
}

function sealing(ctx: Ctx, secret?: string): void {
  onPut(ctx, (value) => seal(value, secret))
  ctx.hooks.read.tap((value) => unseal(value, secret))
}

async function check(plugin: Plugin, options: ConformanceOptions<unknown, never> = {}) {
  const skipped: Skipped[] = []
  const onSkipped = (each: Skipped): void => void skipped.push(each)
  const findings = await pluginConformance(plugin, { exercise, onSkipped, ...options } as never)
  return { findings, skipped }
}

/** A config in which only these built-in plugins are run, since all together take a second. */
const besideOnly = (...names: readonly string[]): object => ({
  plugins: Object.fromEntries(
    Object.keys(builtins).flatMap((name) => (names.includes(name) ? [] : [[name, false]])),
  ),
})

test('every built-in plugin is run beside the plugin', () => {
  assert.deepEqual(Object.keys(BUILTINS).sort(), Object.keys(builtins).sort())
})

describe('nothing is found or skipped for a plugin that', () => {
  const right: Record<string, () => Plugin> = {
    'seals values': () => everywhere((ctx) => sealing(ctx)),
    'stamps each value differently, and validates reads': () =>
      pluginOf((ctx) => {
        onPut(ctx, (value) =>
          typeof value === 'object' ? { ...value, id: randomBytes(4).toString('hex') } : value,
        )
        ctx.hooks.read.tap((value) => assert.notEqual(value, null))
      }),
    'refuses all other keys and values': () =>
      pluginOf(({ hooks }) =>
        hooks.write.tap(({ writes }) => {
          for (const write of writes)
            if (write.op === 'put' && write.key.startsWith('conformance')) throw new Error('no such key')
        }),
      ),
    'lets a key be written once': () =>
      withSlice({
        prefix: 'secret/flag',
        change: (_: unknown, { previous }: { previous: unknown }) =>
          previous === undefined ? undefined : 'it is written already',
      }),
    'copies stored values in its slice': () =>
      withSlice({
        prefix: 'secret/',
        storedValues: true,
        change: (
          space: Map<string, unknown> & { put(key: string, value: unknown): void },
          change: { value: unknown },
        ) => space.put('size', change.value instanceof Object ? Object.entries(change.value).length : 0),
      }),
  }
  for (const [what, plugin] of Object.entries(right)) {
    test(what, async () =>
      assert.deepEqual(await check(plugin(), { commands }), { findings: [], skipped: [] }),
    )
  }
})

test('the checks close every node, and remove their directory', async () => {
  const dirs: string[] = []
  const plugin = pluginOf((ctx) => {
    const timer = setInterval(() => {}, 60_000).unref()
    ctx.onClose(() => clearInterval(timer))
    if (ctx.node.dataDir !== undefined) dirs.push(ctx.node.dataDir)
  })
  const inventory = new Inventory()

  const result = await check(plugin)
  assert.deepEqual([result, await inventory.left()], [{ findings: [], skipped: [] }, []])
  assert.deepEqual(dirs.map(existsSync), [false])
})

describe('a check is skipped, and reported as such,', () => {
  test('beside a built-in plugin whose package is missing, or that the config turns off', async () => {
    const { otel } = await import('../../../plugins/otel/index.ts')
    const lacking = { ...otel, packages: () => [{ name: 'concord-test-absent' }] }
    const skipped: Skipped[] = []
    const findings = await conformance(
      pluginOf(() => {}),
      { config: { plugins: { http: false } }, onSkipped: (each) => skipped.push(each) },
      { ...builtins, otel: async () => ({ default: lacking }) },
    )
    assert.deepEqual(findings, [])
    assert.deepEqual(
      skipped.map((each) => each.check),
      ['beside http', 'beside console', 'beside otel'],
    )
    assert.match(skipped[2]!.reason, /needs concord-test-absent/)
  })

  test('if the plugin forbids a call to applications', async () => {
    const plugin = pluginOf(({ hooks }) =>
      hooks.authorize.tap((request) => {
        if (request.operation === 'backup.restore') throw new ConcordError('FORBIDDEN', 'no restores')
      }),
    )
    const { findings, skipped } = await check(plugin, { config: besideOnly('backup') })
    const reason = 'backup.restore failed: no restores'
    assert.deepEqual([findings, skipped.at(-1)], [[], { check: 'beside backup', reason }])
  })

  test('if the plugin forbids all calls to clients', async () => {
    const plugin = pluginOf(({ hooks }) =>
      hooks.authorize.tap(({ caller }) => {
        if (caller === 'client') throw new ConcordError('FORBIDDEN', 'no clients')
      }),
    )
    const { findings, skipped } = await check(plugin, { config: besideOnly('http') })
    const lastSkipped = skipped.slice(-2).map((each) => each.check)
    assert.deepEqual([findings, lastSkipped], [[], ['on a client', 'beside http']])
  })

  test('by a warning of the process, without onSkipped', async (t) => {
    const warn = t.mock.method(process, 'emitWarning', () => {})
    const plugin = pluginOf(({ hooks }) => hooks.write.tap(() => assert.fail('read-only')))
    assert.deepEqual(await pluginConformance(plugin), [])
    assert.match(
      String(warn.mock.calls[0]!.arguments[0]),
      /skipped some checks of "acme":\n.*refused every put/,
    )
  })
})

interface Wrong {
  readonly what: string
  readonly plugin: () => Plugin
  readonly options?: ConformanceOptions<unknown, never>
  /** The built-in plugins that are on. Default none. */
  readonly beside?: readonly string[]
  /** All rules that it breaks, and one message. */
  readonly rules: readonly Finding['rule'][]
  readonly message: RegExp
}

const wrong: readonly Wrong[] = [
  {
    what: 'transforms values without everyMember',
    plugin: () => pluginOf((ctx) => sealing(ctx)),
    rules: ['every-member'],
    message: /^acme transforms 'secret\/a', and lacks everyMember/,
  },
  {
    what: 'wraps values, and unwraps those of another prefix',
    plugin: () =>
      everywhere((ctx) => {
        onPut(ctx, (value) => seal(value))
        ctx.hooks.read.tap((value) => unseal(value), { prefix: 'secrets/' })
      }),
    rules: ['values'],
    message: /a get of 'secret\/a' gave \{ secret: 'one'.*expected \{ pin: 5678 \}: no read tap undoes/,
  },
  {
    what: 'unwraps values only for a get',
    beside: ['event-stream'],
    plugin: () =>
      everywhere((ctx) => {
        onPut(ctx, (value) => seal(value))
        ctx.hooks.read.tap((value, request) =>
          request.operation.startsWith('get') ? unseal(value) : undefined,
        )
      }),
    rules: ['beside'],
    message:
      /^acme beside event-stream: a mirror of 'secret\/a' gave \{ secret: 'one'.*expected \{ pin: 5678 \}/,
  },
  {
    what: 'fails on old revisions',
    beside: ['event-stream'],
    plugin: () =>
      everywhere((ctx) => {
        const secrets = new Map<string, string>()
        onPut(ctx, (value, key) => seal(value, secrets.set(key, randomBytes(4).toString('hex')).get(key)))
        ctx.hooks.read.tap((value, { key }) => unseal(value, secrets.get(key)))
      }),
    rules: ['beside'],
    message: /^acme beside event-stream: a watch of 'secret\/a' failed: .*wrong secret/,
  },
  {
    what: 'has another secret on each node',
    plugin: () => everywhere((ctx) => sealing(ctx, ctx.node.id)),
    rules: ['cluster'],
    message: /^acme on three nodes: after a put on n1, a get on n2 of 'secret\/a' failed: .*wrong secret/,
  },
  {
    what: 'has another secret after each start',
    plugin: () => {
      let closes = 0
      return everywhere((ctx) => {
        ctx.onClose(() => void closes++)
        sealing(ctx, `secret ${closes}`)
      })
    },
    rules: ['cluster'],
    message: /^acme on three nodes: after a restart, a get of 'secret\/a' failed: .*wrong secret/,
  },
  {
    what: 'keeps a rule in the memory of each node',
    plugin: () =>
      pluginOf((ctx) => {
        const written = new Set<string>()
        onPut(ctx, (value, key) => {
          if (written.has(key)) throw new Error('it is written already')
          written.add(key)
          return value
        })
      }),
    options: {
      async exercise(_, db) {
        await db.put('secret/a', 1)
        await assert.rejects(db.put('secret/a', 2))
      },
    },
    rules: ['cluster'],
    message: /^acme on three nodes: n2 accepts a put of 'secret\/a' that n1 refuses/,
  },
  {
    what: 'reads values as objects that a client cannot get',
    plugin: () =>
      everywhere(({ hooks }) =>
        hooks.read.tap((value) => ({ value, describe: String }), { prefix: 'secret/flag' }),
      ),
    rules: ['client'],
    message: /^acme on a client: a get of 'secret\/flag' works only in the node's process/,
  },
  {
    what: 'has an operation whose result a client cannot get',
    plugin: () =>
      pluginOf(() => {}, {
        operations: {
          acmeLink: operation({
            summary: 'A link.',
            access: 'public',
            effect: 'read',
            run: () => ({ open() {} }),
          }),
        },
      }),
    options: { exercise: (_, db) => (db as unknown as { acmeLink(): Promise<object> }).acmeLink() },
    rules: ['client'],
    message: /^acme on a client: acmeLink works only in the node's process/,
  },
  {
    what: 'reads fields in a slice with storedValues',
    plugin: () =>
      withSlice({
        storedValues: true,
        prefix: 'secret/',
        change: (_: unknown, { value }: { value?: { pin?: unknown } | null }) =>
          value?.pin === 0 ? 'too simple' : undefined,
      }),
    options: { commands },
    rules: ['slice-stored-values'],
    message: /reads the fields \[ 'pin' \]/,
  },
  {
    what: 'refuses the calls of other plugins',
    beside: ['http'],
    plugin: () =>
      pluginOf(({ hooks }) =>
        hooks.authorize.tap(({ caller }) => {
          if (caller === 'plugin') throw new ConcordError('FORBIDDEN', 'who are you')
        }),
      ),
    rules: ['beside'],
    message: /^acme beside http: authorize refuses a call of another plugin/,
  },
  {
    what: 'throws in applied for the ticket of a lock',
    beside: ['coordination', 'event-stream'],
    plugin: () =>
      pluginOf(({ hooks }) =>
        hooks.applied.tap(({ changes }) => {
          if (changes.some(({ key }) => key.includes('lock'))) throw new Error('an unknown kind of key')
        }),
      ),
    rules: ['beside'],
    message: /^acme beside coordination: a tap fails at applied: an unknown kind of key/,
  },
  {
    what: 'refuses the ticket of a lock in its slice',
    beside: ['coordination', 'event-stream'],
    plugin: () =>
      withSlice({
        change: (_: unknown, { key }: { key: string }) =>
          key.includes('lock') ? 'an unknown kind of key' : undefined,
      }),
    options: { commands },
    rules: ['beside'],
    message: /^acme beside coordination: a lock failed: .*an unknown kind of key/,
  },
  {
    what: 'has a call option of a built-in plugin',
    beside: ['compression', 'query'],
    plugin: () => pluginOf(() => {}, { callOptions: ['compress'] }),
    rules: ['beside'],
    message: /^acme beside compression: the node does not start: .*compress/,
  },
]

describe('a violation is named for a plugin that', () => {
  for (const { what, plugin, options, beside = [], rules, message } of wrong) {
    test(what, async () => {
      const { findings } = await check(plugin(), { config: besideOnly(...beside), ...options })
      const report = JSON.stringify(findings, null, 1)
      assert.ok(
        findings.some((finding) => message.test(finding.message)),
        report,
      )
      assert.deepEqual([...new Set(findings.map(({ rule }) => rule))], rules, report)
    })
  }
})
