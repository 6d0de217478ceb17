// The life cycle of the plugins of a node: the calls of the host, their order, and their time limits.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import { callWrite } from '../../../core/hooks/value-taps.ts'
import { appliedBatch } from '../../../core/hooks/applied.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { pluginCommands } from '../../../engine/plugin-host/verbs/operation-verb.ts'
import { operation } from '../../../engine/plugin.ts'
import type { Context, PluginCommand, Store } from '../../../engine/plugin.ts'
import { settled } from '../../support/clock.ts'
import { fails } from '../../support/outcome.ts'
import { callRequest, hostOf, plugin, putRequest, hostFixture } from './host-fixture.ts'

type Ctx = Context<unknown, unknown>

const batch = appliedBatch({ index: 1, term: 1, clusterTime: 0, wallTime: 0 }, [], 1, false)

function thrown(call: () => unknown): ConcordError {
  try {
    call()
  } catch (error) {
    assert.ok(ConcordError.is(error), String(error))
    return error
  }
  assert.fail('expected an error')
}

const assertCode = (error: ConcordError, code: ErrorCode, message: RegExp) => {
  assert.equal(error.code, code, error.message)
  assert.match(error.message, message)
}

/** A plugin that records its life cycle. */
function recordingPlugin(events: string[], name: string, more: Partial<AnyDefinition> = {}): AnyDefinition {
  return plugin(
    name,
    (ctx) => {
      events.push(`setup ${name}`)
      ctx.onReady(() => void events.push(`ready ${name}`))
      ctx.onDrain(() => void events.push(`drain ${name}`))
      ctx.onClose(() => void events.push(`close ${name} 1`))
      ctx.onClose(() => void events.push(`close ${name} 2`))
    },
    more,
  )
}

describe('the life cycle of plugins', () => {
  test('plugins are set up in order, and closed in reverse order', async () => {
    const events: string[] = []
    const host = hostOf([recordingPlugin(events, 'b', { requires: ['a'] }), recordingPlugin(events, 'a')])
    assert.deepEqual(host.names, ['a', 'b'])
    await host.setup()
    await host.ready()
    await host.drain()
    await host.close()
    assert.deepEqual(events, [
      ...['setup a', 'setup b', 'ready a', 'ready b', 'drain b', 'drain a'],
      ...['close b 2', 'close b 1', 'close a 2', 'close a 1'],
    ])
  })

  test('draining and closing happen once, however often they are called', async () => {
    const events: string[] = []
    const host = hostOf([recordingPlugin(events, 'a')])
    await host.setup()
    await Promise.all([host.drain(), host.drain()])
    await Promise.all([host.close(), host.close()])
    assert.deepEqual(events, ['setup a', 'drain a', 'close a 2', 'close a 1'])
  })

  test('a failed setup closes all plugins and names the culprit', async () => {
    const events: string[] = []
    const broken = plugin('broken', (ctx) => {
      ctx.onClose(() => void events.push('close broken'))
      throw new Error('boom')
    })
    const host = hostOf([recordingPlugin(events, 'a'), broken, recordingPlugin(events, 'never')])
    const error = await fails(host.setup())
    assertCode(error, 'PLUGIN_FAILED', /^plugin "broken": setup failed: boom$/)
    assert.deepEqual(error.details, { plugin: 'broken', step: 'setup' })
    assert.deepEqual(events, ['setup a', 'close broken', 'close a 2', 'close a 1'])
  })

  test('closing continues after failures, and reports all of them', async () => {
    const events: string[] = []
    const stubborn = (name: string) =>
      plugin(name, (ctx) => {
        ctx.onClose(() => void events.push(`close ${name}`))
        ctx.onClose(() => Promise.reject(new Error(`${name} will not`)))
      })
    const host = hostOf([stubborn('a'), recordingPlugin(events, 'b'), stubborn('c')])
    await host.setup()
    events.length = 0
    const error = await fails(host.close())
    assertCode(error, 'PLUGIN_FAILED', /^2 functions of plugins failed to close: .*"c".*"a"/)
    assert.ok(error.cause instanceof AggregateError)
    assert.deepEqual(
      error.cause.errors.map((cause: ConcordError) => cause.details?.['plugin']),
      ['c', 'a'],
    )
    assert.deepEqual(events, ['close c', 'close b 2', 'close b 1', 'close a'])
  })

  test('the signal of a plugin aborts when it is closed, before its functions run, and not before', async () => {
    let context: Ctx | undefined
    const seen: boolean[] = []
    const host = hostOf([
      plugin('a', (ctx) => {
        context = ctx
        ctx.onDrain(() => void seen.push(ctx.signal.aborted))
        ctx.onClose(() => void seen.push(ctx.signal.aborted))
      }),
    ])
    await host.setup()
    await host.drain()
    await host.close()
    assert.deepEqual(seen, [false, true])
    assert.ok(ConcordError.is(context?.signal.reason))
  })

  test('functions can be added as long as they can still run', async () => {
    let context: Ctx | undefined
    let closed = false
    const host = hostOf([plugin('a', (ctx) => void (context = ctx))])
    await host.setup()
    const { onReady, onDrain, onClose } = context as Ctx
    assertCode(
      thrown(() => onReady(() => {})),
      'PLUGIN_INVALID',
      /"a": ctx\.onReady was called too late; call it during setup/,
    )
    onClose(() => void (closed = true))
    await host.drain()
    assertCode(
      thrown(() => onDrain(() => {})),
      'PLUGIN_INVALID',
      /onDrain/,
    )
    await host.close()
    assertCode(
      thrown(() => onClose(() => {})),
      'PLUGIN_INVALID',
      /onClose/,
    )
    assert.ok(closed)
  })
})

describe('time limits', () => {
  for (const step of ['setup', 'ready', 'drain', 'close'] as const) {
    test(`a ${step} that never ends is PLUGIN_TIMEOUT, and names plugin and step`, async () => {
      const fixture = hostFixture()
      let reached = false
      const never = () => {
        reached = true
        return new Promise<void>(() => {})
      }
      const hanging = plugin('hanging', (ctx) => {
        if (step === 'setup') return never()
        if (step === 'ready') ctx.onReady(never)
        if (step === 'drain') ctx.onDrain(never)
        if (step === 'close') ctx.onClose(never)
        return undefined
      })
      const host = hostOf([plugin('sound'), hanging], fixture, { stepTimeoutMs: 700 })
      const reach = async () => {
        await host.setup()
        if (step === 'ready') await host.ready()
        if (step === 'drain') await host.drain()
        if (step === 'close') await host.close()
      }
      const error = fails(reach())
      await turnsUntil(() => reached)
      fixture.clock.tick(699)
      assert.equal(fixture.clock.pending, 1)
      fixture.clock.tick(1)
      assertCode(
        await error,
        'PLUGIN_TIMEOUT',
        new RegExp(`^plugin "hanging": ${step} did not end within 700 ms$`),
      )
      assert.deepEqual((await error).details, { plugin: 'hanging', step })
      assert.equal(fixture.clock.pending, 0)
    })
  }

  test('a function that hangs does not keep the others from closing', async () => {
    const fixture = hostFixture()
    let closed = 0
    let hanging = false
    const host = hostOf(
      [
        plugin('a', (ctx) => ctx.onClose(() => void closed++)),
        plugin('b', (ctx) => {
          ctx.onClose(() => void closed++)
          ctx.onClose(() => {
            hanging = true
            return new Promise(() => {})
          })
        }),
      ],
      fixture,
    )
    await host.setup()
    const error = fails(host.close())
    await turnsUntil(() => hanging)
    fixture.clock.tick(10_000)
    assertCode(await error, 'PLUGIN_TIMEOUT', /"b": close/)
    assert.equal(closed, 2)
  })

  test('a setup that continues after its time limit can no longer tap hooks', async () => {
    const fixture = hostFixture()
    let goOn: (() => void) | undefined
    let late: unknown
    const slow = plugin('slow', async (ctx) => {
      await new Promise<void>((resolve) => (goOn = resolve))
      late = thrown(() => ctx.hooks.applied.tap(() => {}))
    })
    const host = hostOf([slow], fixture, { stepTimeoutMs: 5 })
    const error = fails(host.setup())
    await turnsUntil(() => fixture.clock.pending > 0)
    fixture.clock.tick(5)
    assertCode(await error, 'PLUGIN_TIMEOUT', /"slow": setup/)
    goOn?.()
    await turnsUntil(() => late !== undefined)
    assert.equal((late as ConcordError).code, 'PLUGIN_INVALID')
  })
})

/** Lets promises settle, a limited number of times. */
async function turnsUntil(done: () => boolean): Promise<void> {
  for (let turn = 0; turn < 100 && !done(); turn++) await Promise.resolve()
  assert.ok(done(), 'the condition did not become true')
}

describe('services', () => {
  const auth = plugin('auth', () => ({ check: () => 'ok' }))

  test('a plugin gets the service of a plugin that it has declared', async () => {
    let seen: unknown
    const shop = plugin('shop', (ctx) => void (seen = ctx.plugin('auth' as never)), { requires: ['auth'] })
    const host = hostOf([shop, auth])
    await host.setup()
    assert.equal((seen as { check: () => string }).check(), 'ok')
    assert.equal(host.service('auth'), seen)
    assert.equal(host.service(auth as never), seen)
  })

  test('the service of a plugin that it has not declared is refused, even if it exists', async () => {
    const shop = plugin('shop', (ctx) => void ctx.plugin('auth' as never))
    assertCode(
      await fails(hostOf([auth, shop]).setup()),
      'PLUGIN_INVALID',
      /"shop" uses "auth".*requires or after/,
    )
  })

  test('the optional service of a plugin that is off is undefined', async () => {
    let seen: unknown = 'unset'
    const ask = (optional: boolean) =>
      plugin('shop', (ctx) => void (seen = ctx.plugin('auth' as never, { optional } as never)), {
        after: ['auth'],
      })
    await hostOf([ask(true)], undefined, { known: ['auth'] }).setup()
    assert.equal(seen, undefined)
    const error = await fails(hostOf([ask(false)], undefined, { known: ['auth'] }).setup())
    assertCode(error, 'PLUGIN_NOT_ENABLED', /"shop".*"auth" is not on here.*"auth": true/)
  })

  test('db.plugin distinguishes a plugin that is off from one that does not exist', async () => {
    const host = hostOf([auth], undefined, { known: ['auth', 'query'] })
    await host.setup()
    assertCode(
      thrown(() => host.service('query')),
      'PLUGIN_NOT_ENABLED',
      /"query" is not on here/,
    )
    assertCode(
      thrown(() => host.service('qurey')),
      'PLUGIN_UNKNOWN',
      /Did you mean "query"\?/,
    )
  })
})

describe('the context of a plugin', () => {
  test('its slice is passed to the machine by name, and gets the commands that the plugin proposes', async () => {
    const fixture = hostFixture()
    let context: Ctx | undefined
    const apply = () => 1
    const acme = plugin('acme', (ctx) => void (context = ctx), { slice: { version: 3, apply } })
    const host = hostOf([acme], fixture)
    assert.deepEqual(
      host.slices.map(({ name, version }) => ({ name, version })),
      [{ name: 'acme', version: 3 }],
    )
    await host.setup()
    assert.deepEqual(await context?.slice.propose({ kind: 'issue' }), { proposed: 1 })
    assert.deepEqual(fixture.proposed, [{ plugin: 'acme', command: { kind: 'issue' } }])
  })

  test('without a slice, it cannot propose commands', async () => {
    let context: Ctx | undefined
    await hostOf([plugin('bare', (ctx) => void (context = ctx))]).setup()
    assertCode(await fails((context as Ctx).slice.propose({})), 'PLUGIN_INVALID', /"bare" has no slice/)
  })

  test('its log lines have its name, and that of its node', async () => {
    const fixture = hostFixture('n7')
    await hostOf([plugin('acme', (ctx) => ctx.log.info({ token: 'sk_concord_x' }, 'hello'))], fixture).setup()
    const [line] = fixture.lines
    assert.equal(line?.['plugin'], 'acme')
    assert.equal(line?.['node'], 'n7')
    assert.equal(line?.['token'], '[redacted]')
  })

  test('its telemetry subscriptions end with it, and their exceptions do not reach the emitter', async () => {
    const fixture = hostFixture()
    let heard = 0
    const host = hostOf(
      [
        plugin('ears', (ctx) => void ctx.telemetry.on('node.stall', () => void heard++)),
        plugin('broken', (ctx) => {
          ctx.telemetry.on('node.stall', () => {
            throw new Error('boom')
          })
          ctx.telemetry.on('plugin.failed', () => {
            throw new Error('and again')
          })
        }),
      ],
      fixture,
    )
    await host.setup()
    const stall = fixture.telemetry.event('node.stall')
    stall.emit({ durationMs: 1 })
    await host.close()
    stall.emit({ durationMs: 1 })
    assert.equal(heard, 1)
    assert.equal(stall.isWanted, false)
    assert.equal(host.failures.get('broken'), 2)
  })

  test('a late listener gets all events in order: soon, when it asks, when many wait, and at its end', async () => {
    const fixture = hostFixture()
    const heard: number[] = []
    let catchUp!: () => void
    const ears = plugin('ears', (ctx) => {
      catchUp = ctx.telemetry.onLater('node.stall', ({ durationMs }) => {
        heard.push(durationMs)
        if (durationMs === 1) throw new Error('boom')
      })
    })
    const host = hostOf([ears], fixture)
    await host.setup()
    const stall = fixture.telemetry.event('node.stall')
    let last = 0
    const emit = (count: number): void => {
      for (let n = 0; n < count; n++) stall.emit({ durationMs: ++last })
    }
    emit(3)
    assert.deepEqual(heard, [])
    await settled()
    assert.deepEqual(heard, [1, 2, 3])
    assert.equal(host.failures.get('ears'), 1)
    emit(1)
    catchUp()
    assert.equal(heard.length, 4)
    emit(1024)
    assert.equal(heard.length, 1028)
    emit(2)
    await host.close()
    emit(1)
    await settled()
    assert.deepEqual(
      heard,
      Array.from({ length: 1030 }, (_, at) => at + 1),
    )
  })

  test('H67: an observing tap that throws is logged once, counted each time, and reported to telemetry', async () => {
    const fixture = hostFixture()
    const events: unknown[] = []
    fixture.telemetry.on('plugin.failed', (event) => events.push(event))
    const host = hostOf(
      [
        plugin('broken', (ctx) =>
          ctx.hooks.applied.tap(() => {
            throw new Error('boom')
          }),
        ),
      ],
      fixture,
    )
    await host.setup()
    for (let i = 0; i < 3; i++) host.hooks.applied.call(batch)
    assert.equal(fixture.lines.length, 1)
    assert.equal(fixture.lines[0]?.['plugin'], 'broken')
    assert.equal(host.failures.get('broken'), 3)
    const once = { plugin: 'broken', hook: 'applied', message: 'boom' }
    assert.deepEqual(events, [once, once, once])
  })

  test('each call option belongs to one plugin', () => {
    const dry = (name: string) => plugin(name, undefined, { callOptions: ['dryRun'] })
    assert.deepEqual([...hostOf([dry('a')]).callOptions], [['dryRun', 'a']])
    assertCode(
      thrown(() => hostOf([dry('a'), dry('b')])),
      'PLUGIN_INVALID',
      /"a" and "b".*"dryRun"/,
    )
  })
})

describe('commands', () => {
  const greet: PluginCommand = {
    name: 'acme greet',
    summary: 'Greets.',
    run: ({ service, arguments: { who } }) => `${(service as { word: string }).word} ${who as string}`,
  }
  const call = {
    token: undefined,
    store: {} as Store,
    arguments: { who: 'Ada' },
    options: {},
    signal: AbortSignal.abort(),
  }

  test('are listed without a setup, and run on the node with the service', async () => {
    let setUps = 0
    const acme = plugin('acme', () => ({ word: `hello ${++setUps}` }), { commands: [greet] })
    assert.deepEqual(pluginCommands([{ definition: acme }]), [{ plugin: 'acme', command: greet }])
    assert.equal(setUps, 0)
    const host = hostOf([acme])
    await host.setup()
    assert.equal(await host.runCommand('acme greet', call), 'hello 1 Ada')
  })

  test('that throw are PLUGIN_FAILED with plugin and command, at once or in their stream', async () => {
    const boom = (): never => {
      throw new TypeError('no such greeting')
    }
    const commands: PluginCommand[] = [
      { name: 'acme boom', summary: 'Fails.', run: boom },
      {
        name: 'acme drip',
        summary: 'Fails later.',
        async *run() {
          yield 1
          boom()
        },
      },
      {
        name: 'acme refuse',
        summary: 'Is refused.',
        run: () => Promise.reject(new ConcordError('NO_LEADER', 'none')),
      },
    ]
    const host = hostOf([plugin('acme', () => ({}), { commands })])
    await host.setup()
    for (const command of ['acme boom', 'acme drip']) {
      const error = await fails(
        host.runCommand(command, call).then(async (stream) => {
          for await (const one of stream as AsyncIterable<unknown>) assert.equal(one, 1)
        }),
      )
      assertCode(error, 'PLUGIN_FAILED', /^plugin "acme": the command "acme \w+" failed: no such greeting$/)
      assert.deepEqual(error.details, { plugin: 'acme', command })
      assert.equal(error.outcome, 'unknown')
    }
    assertCode(await fails(host.runCommand('acme refuse', call)), 'NO_LEADER', /none/)
  })

  test('of a plugin that is off are PLUGIN_NOT_ENABLED', async () => {
    const host = hostOf([])
    await host.setup()
    assertCode(await fails(host.runCommand('acme greet', call)), 'PLUGIN_NOT_ENABLED', /"acme greet"/)
  })
})

describe('two nodes in one process', () => {
  test('share no hook, no service, no telemetry and no log', async () => {
    const applied: string[] = []
    const acme = plugin('acme', (ctx) => {
      ctx.hooks.applied.tap(() => void applied.push('seen'))
      ctx.hooks.authorize.tap(() => {
        throw new ConcordError('FORBIDDEN', 'no')
      })
      return {}
    })
    const [one, two] = [hostFixture('n1'), hostFixture('n2')]
    const first = hostOf([acme], one)
    const second = hostOf([acme], two)
    const third = hostOf([], two)
    await Promise.all([first.setup(), second.setup(), third.setup()])
    first.hooks.applied.call(batch)
    assert.equal(applied.length, 1)
    assert.notEqual(first.service('acme'), second.service('acme'))
    third.hooks.authorize.call(callRequest())
    assert.equal(third.hooks.write.isUsed(), false)
    assert.deepEqual(await callWrite(third.hooks, putRequest(1)), putRequest(1))
    let heard = 0
    two.telemetry.on('node.stall', () => void heard++)
    one.telemetry.event('node.stall').emit({ durationMs: 1 })
    assert.equal(heard, 0)
    await first.close()
    second.hooks.applied.call(batch)
    assert.equal(applied.length, 2)
  })
})

test('a plugin gets the list of all operations of the node before any is called', async () => {
  let known: Context['operations'] = []
  const run = () => Promise.resolve()
  const greeter = plugin('greeter', () => undefined, {
    operations: { greet: operation({ summary: 'x', access: 'public', effect: 'read', run }) },
  })
  const host = hostOf([plugin('counter', (ctx) => void (known = ctx.operations)), greeter])
  await host.setup()
  const names = known.map(({ name }) => name)
  assert.equal(new Set(names).size, names.length)
  for (const name of ['put', 'txn', 'entries', 'cluster.status', 'greet'])
    assert.ok(names.includes(name), name)
  assert.deepEqual(known.at(-1), { name: 'greet', plugin: 'greeter', hasConsistency: false })
  assert.equal(known.find(({ name }) => name === 'getMany')?.hasConsistency, true)
})
