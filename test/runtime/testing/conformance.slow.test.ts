/**
 * `pluginConformance` reports nothing for plugins that follow their contract, and names what others violate.
 */
import assert from 'node:assert/strict'
import { createServer } from 'node:net'
import { after, before, describe, test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { type Context, type Plugin, definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { type ConformanceOptions, type Finding, pluginConformance } from '../../../runtime/testing/index.ts'
import { auth } from '../../../plugins/auth/index.ts'
import { http } from '../../../plugins/http/index.ts'
import { query } from '../../../plugins/query/index.ts'
import { acmePackage, project, type Project } from '../../engine/plugin-host/project.ts'

interface Acme {
  issue(name: string): Promise<number>
  tickets(): Promise<unknown[]>
}

/** Longer than a hook may take. */
function block(): void {
  for (const end = performance.now() + 60; performance.now() < end;);
}

describe('plugins that follow their contract', () => {
  let at: Project
  let acme: Plugin<'acme', { stamp?: string }, Acme>
  before(async () => {
    at = project()
    at.install('concord-plugin-acme', acmePackage)
    const file = pathToFileURL(at.path('node_modules/concord-plugin-acme/index.js')).href
    acme = ((await import(file)) as { default: typeof acme }).default
  })
  after(() => at[Symbol.dispose]())

  test('a third-party plugin', async () => {
    const findings = await pluginConformance(acme, {
      options: { stamp: 'x' },
      commands: [{ kind: 'issue', for: 'Ada' }],
      exercise: async (service, db) => {
        assert.equal(await service.issue('Grace'), 1)
        assert.equal((await service.tickets()).length, 1)
        await db.put('order', { id: 1 })
      },
    })
    assert.deepEqual(findings, [])
  })

  test('one whose route has the formats and annotations that the plugin http accepts', async () => {
    const id = {
      type: 'string',
      format: 'uuid',
      example: 'f81d4fae-7dec-11d0-a765-00a0c91e6bf6',
      'x-order': 1,
    }
    const plugin = withSetup((ctx) =>
      ctx.routes.add({
        method: 'GET',
        path: '/orders/:id',
        summary: 'One.',
        tag: 'orders',
        permission: 'store',
        params: { type: 'object', properties: { id } },
        query: { type: 'object', properties: { from: { type: 'string', format: 'ipv4' } } },
        responses: { 200: { description: 'It.', schema: { type: 'object', discriminator: {} } } },
        handle: nothing,
      }),
    )
    assert.deepEqual(await pluginConformance(plugin), [])
  })

  test('one whose process was suspended in the middle of a hook', async () => {
    let isSuspended = false
    const plugin = withSetup((ctx) =>
      ctx.hooks.applied.tap(() => {
        if (!isSuspended) block()
        isSuspended = true
      }),
    )
    assert.deepEqual(await pluginConformance(plugin), [])
    assert.ok(isSuspended)
  })

  test('query', async () => {
    const findings = await pluginConformance(query, {
      exercise: async (service, db) => {
        await db.put('a', 1)
        for await (const { key } of db.query({ pattern: 'a' })) assert.equal(key, 'a')
        await db.indexes.create({ name: 'n', path: 'n' })
        assert.equal(await service.deleteWhere({ prefix: 'a' }), 1)
      },
    })
    assert.deepEqual(findings, [])
  })

  test('http', async () => {
    const findings = await pluginConformance(http, {
      options: { port: 0 },
      exercise: async ({ url }) => {
        const answer = await fetch(`${url}/livez`, { headers: { connection: 'close' } })
        assert.equal(answer.status, 200)
        await answer.text()
      },
    })
    assert.deepEqual(findings, [])
  })

  test('auth', async () => {
    const findings = await pluginConformance(auth, {
      exercise: async (service, db) => {
        const { token } = await service.bootstrap()
        await db.put('a', 1, { token })
        assert.equal(await db.get('a', { token }), 1)
        await assert.rejects(db.get('a'), { code: 'UNAUTHORIZED' })
      },
    })
    assert.deepEqual(findings, [])
  })
})

// ------------------------------------------------------------------------------------ what is broken

const base = { version: '1.0.0', apiVersion: 1 } as const
const nothing = () => {}

/** Says so of one plugin; `options` as of `pluginConformance`. */
interface Broken {
  readonly what: string
  readonly plugin: () => Plugin
  readonly options?: ConformanceOptions<unknown, never>
  readonly expected: readonly (readonly [rule: Finding['rule'], message: RegExp])[]
}

const withSetup = (setup: (ctx: Context<unknown, unknown>) => unknown): Plugin =>
  definePlugin({ ...base, name: 'broken', setup })
const withApply = (apply: (space: never, command: never, meta: never) => unknown): Plugin =>
  definePlugin({ ...base, name: 'broken', setup: nothing, slice: { version: 1, apply: apply as never } })
const withChange = (
  change: (
    space: Space,
    change: { readonly value: never; readonly key: string; readonly type: string },
  ) => unknown,
): Plugin =>
  definePlugin({
    ...base,
    name: 'broken',
    setup: nothing,
    slice: { version: 1, apply: () => 0, prefix: 'user/', change: change as never },
  })
const withOptions = (json: object): Plugin =>
  definePlugin({ ...base, name: 'broken', setup: nothing, options: optionsSchema(json as never) })

interface Space {
  get(key: string): unknown
  put(key: string, value: unknown): void
}

const COMMANDS = [{ by: 1 }, { by: 2 }, { by: 3 }]
const isAdd = (command: unknown): command is { by: number } =>
  typeof (command as { by?: unknown } | null)?.by === 'number'

const broken: readonly Broken[] = [
  {
    what: 'has an invalid definition',
    plugin: () => ({ name: 'broken', version: 'one', apiVersion: 1, setup: nothing }) as never,
    expected: [['definition', /version: found "one"/]],
  },
  {
    what: 'has options without descriptions that allow anything, and a password that is printed',
    plugin: () =>
      withOptions({
        type: 'object',
        properties: { password: { type: 'string', default: 'x' }, n: { type: 'integer' } },
      }),
    expected: [
      ['options', /additionalProperties/],
      ['options', /^password has no description/],
      ['options', /^password would be printed/],
      ['options', /^n has no description/],
    ],
  },
  {
    what: 'has a default that its own schema refuses',
    plugin: () =>
      withOptions({
        type: 'object',
        additionalProperties: false,
        properties: { n: { type: 'integer', minimum: 10, default: 1, description: 'How many.' } },
      }),
    expected: [
      ['options', /n: its own default/],
      ['lifecycle', /plugins\.broken\.n/],
    ],
  },
  {
    what: 'has a verb under another name',
    plugin: () =>
      definePlugin({
        ...base,
        name: 'broken',
        setup: nothing,
        commands: [
          {
            name: 'other list',
            summary: 'List.',
            options: { all: { type: 'boolean', summary: 'All.' } },
            run: nothing,
          },
        ],
      }),
    expected: [['definition', /"other list" must begin with the plugin's name/]],
  },
  {
    what: 'has a verb whose option has no description',
    plugin: () =>
      definePlugin({
        ...base,
        name: 'broken',
        setup: nothing,
        commands: [
          {
            name: 'broken list',
            summary: 'List.',
            options: { all: { type: 'boolean', summary: '' } },
            run: nothing,
          },
        ],
      }),
    expected: [['verbs', /--all has no summary/]],
  },
  {
    what: 'offers a route without a permission',
    plugin: () =>
      withSetup((ctx) =>
        ctx.routes.add({ method: 'GET', path: '/broken', summary: 'x', tag: 'x', responses: {} } as never),
      ),
    expected: [['routes', /permission: found undefined/]],
  },
  {
    what: 'offers a route whose schemas do not match its path',
    plugin: () =>
      withSetup((ctx) =>
        ctx.routes.add({
          method: 'GET',
          path: '/broken/:id',
          summary: 'One.',
          tag: 'broken',
          permission: 'read',
          query: { type: 'object', propertees: {} },
          params: { type: 'object', properties: { name: { type: 'string' } } },
          responses: { 200: { description: 'It.' } },
          handle: nothing,
        }),
      ),
    expected: [
      ['routes', /schema of query does not compile.*propertees/],
      ['routes', /does not describe id/],
      ['routes', /describes name/],
    ],
  },
  {
    what: 'fails to close, and never finishes draining',
    plugin: () =>
      withSetup((ctx) => {
        ctx.onDrain(() => new Promise<void>(nothing))
        ctx.onClose(() => Promise.reject(new Error('no')))
      }),
    options: { config: { pluginTimeoutMs: 20 } },
    expected: [
      ['lifecycle', /close fails: no/],
      ['lifecycle', /drain does not end in time/],
    ],
  },
  {
    what: 'throws at the window',
    plugin: () =>
      withSetup((ctx) =>
        ctx.hooks.applied.tap(() => {
          throw new Error('at the window')
        }),
      ),
    expected: [['window', /applied: at the window/]],
  },
  {
    what: 'holds up the node at each change',
    plugin: () => withSetup((ctx) => ctx.hooks.applied.tap(block)),
    expected: [['window', /applied: holds up the node/]],
  },
  {
    what: 'does not do what its test expects',
    plugin: () => withSetup(() => ({})),
    options: {
      exercise: () => {
        throw new Error('not so')
      },
    },
    expected: [
      ['exercise', /^not so/],
      ['again', /not so/],
      ['shared', /not so/],
    ],
  },
  {
    what: 'leaves a timer of its own, one of the context, a listener and a global behind',
    plugin: () =>
      withSetup((ctx) => {
        const forgotten = setInterval(nothing, 60_000).unref()
        ctx.clock.after(60_000, nothing)
        // Not SIGPIPE: once its last listener is removed, a write to a closed socket kills the process.
        process.on('SIGURG', nothing)
        Reflect.set(globalThis, 'forgottenByBroken', forgotten)
      }),
    expected: [
      ['left-behind', /ctx\.clock/],
      ['left-behind', /a timer that was started .*conformance\.slow\.test/],
      ['left-behind', /process\.on\('SIGURG'\)/],
      ['left-behind', /the global forgottenByBroken/],
    ],
  },
  {
    what: 'can be set up only once in a process',
    plugin: () => {
      let isUp = false
      return withSetup(() => {
        if (isUp) throw new Error('only once')
        isUp = true
      })
    },
    expected: [['again', /opened again, after a close: .*only once/]],
  },
  {
    what: 'shares one state among all nodes',
    plugin: () => {
      const state = { users: 0, isClosed: false }
      return withSetup((ctx) => {
        state.users++
        state.isClosed = false
        ctx.onClose(() => {
          state.isClosed = state.users-- > 1
        })
        return state
      })
    },
    options: {
      exercise: (state: { isClosed: boolean }) => assert.ok(!state.isClosed, 'it is closed'),
    },
    expected: [
      ['shared', /the same service/],
      ['shared', /another node of this process has closed: it is closed/],
    ],
  },
  {
    what: 'has a slice, but no command to test it with',
    plugin: () => withApply(nothing),
    expected: [['slice-deterministic', /no command/]],
  },
  {
    what: 'throws for an unknown command',
    plugin: () =>
      withApply((space: Space, { by }: { by: number }) => {
        if (typeof by !== 'number') throw new Error('by must be a number')
        space.put('sum', by)
      }),
    options: { commands: COMMANDS },
    expected: [
      ['slice-total', /for null: .*null/],
      ['slice-total', /by must be a number/],
    ],
  },
  {
    what: 'reads the date of the system',
    plugin: () =>
      withApply((space: Space, command: unknown) => {
        if (isAdd(command)) space.put('at', new Date().getFullYear())
      }),
    options: { commands: COMMANDS },
    expected: [['slice-deterministic', /command 1 of 3.*another state on a second node/]],
  },
  {
    what: 'returns results from its own memory',
    plugin: () => {
      let sum = 0
      return withApply((_: Space, command: unknown) => (isAdd(command) ? (sum += command.by) : sum))
    },
    options: { commands: COMMANDS },
    expected: [
      ['slice-deterministic', /another answer on a second node/],
      ['slice-snapshot', /another answer after a restart/],
    ],
  },
  {
    what: 'counts outside its space, from the first command of a log',
    plugin: () => {
      let count = 0
      return withApply((space: Space, command: unknown) => {
        if (space.get('begun') === undefined) count = 0
        space.put('begun', true)
        return isAdd(command) ? ++count : 0
      })
    },
    options: { commands: COMMANDS },
    expected: [['slice-snapshot', /another answer after a restart/]],
  },
  {
    what: 'assumes that each value of the users is an object',
    plugin: () => withChange((space, { value }) => space.put('names', (value as { name: unknown }).name)),
    options: { commands: COMMANDS },
    expected: [['slice-total', /change throws for a put of .*would get PLUGIN_FAILED/]],
  },
  {
    what: 'passes the values of the users to JSON.stringify',
    plugin: () => withChange((_, { value }) => void JSON.stringify(value)),
    options: { commands: COMMANDS },
    expected: [['slice-total', /change throws for a put of 12n .*BigInt/]],
  },
  {
    what: 'uses a segment of a key as a key',
    plugin: () => withChange((space, { key }) => space.put(key.split('/')[1]!, 1)),
    options: { commands: COMMANDS },
    expected: [['slice-total', /change throws for a put of 'text' at the key 'user\/'/]],
  },
  {
    what: 'adds a prefix to the keys of the users',
    plugin: () => withChange((space, { key }) => space.put(`seen/${key}`, 1)),
    options: { commands: COMMANDS },
    expected: [['slice-total', /change throws for a put of 'text' at the key 'user\/kkk/]],
  },
  {
    what: 'does not expect expiries',
    plugin: () => withChange((_, { type }) => assert.notEqual(type, 'expire', 'no expiry')),
    options: { commands: COMMANDS },
    expected: [['slice-total', /change throws for the expiry of the key 'user\/key'/]],
  },
  {
    what: 'refuses every second change of the users',
    plugin: () => {
      let count = 0
      return withChange(() => (count++ % 2 === 0 ? undefined : 'not now'))
    },
    options: { commands: COMMANDS },
    expected: [
      ['slice-deterministic', /on a second node/],
      ['slice-snapshot', /after a restart/],
    ],
  },
]

describe('a plugin that', () => {
  for (const { what, plugin, options, expected } of broken) {
    test(what, async (t) => {
      t.after(() => {
        process.removeListener('SIGURG', nothing)
        const timer = Reflect.get(globalThis, 'forgottenByBroken') as NodeJS.Timeout | undefined
        clearInterval(timer)
        Reflect.deleteProperty(globalThis, 'forgottenByBroken')
      })
      const findings = await pluginConformance(plugin(), options as never)
      const report = findings.map(({ rule, message }) => `${rule}: ${message}`).join('\n')
      for (const [rule, message] of expected) {
        const found = findings.some((finding) => finding.rule === rule && message.test(finding.message))
        assert.ok(found, `expected ${rule} ${message}, found:\n${report}`)
      }
      assert.equal(findings.length, expected.length, report)
    })
  }

  test('leaves a server open', async (t) => {
    const servers: ReturnType<typeof createServer>[] = []
    t.after(() => servers.map((server) => server.close()))
    const findings = await pluginConformance(
      withSetup(async () => {
        const server = createServer()
        servers.push(server)
        await new Promise<void>((listening) => void server.listen(0, '127.0.0.1', listening))
      }),
    )
    assert.deepEqual(findings, [
      { rule: 'left-behind', message: 'after the close there is a handle, TCPServerWrap (3)' },
    ])
  })
})

test('an invalid call by the test itself is thrown, not reported as a finding', async () => {
  const plugin = withOptions({ type: 'object', additionalProperties: false })
  const wrong = { code: 'CONFIG_INVALID' }
  await assert.rejects(pluginConformance(plugin, { options: { x: 1 } }), wrong)
  await assert.rejects(pluginConformance(plugin, { comands: [] } as never), {
    code: 'INVALID_OPTION',
    message: /Did you mean "commands"/,
  })
})
