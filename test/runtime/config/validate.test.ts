/** All problems of a config are in one error: where, what was found, what was expected, and a suggestion. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { pino } from 'pino'
import { loadConfig, printable, resolveConfig, type Config } from '../../../runtime/config/index.ts'
import { builtins } from '../../../plugins/index.ts'
import { failure, lines, project } from './project.ts'

/** The problems of an object; it may be anything. */
async function problems(config: object, mode?: string): Promise<string[]> {
  return lines(await failure('CONFIG_INVALID', resolveConfig(config, { mode, builtins })))
}

describe('single options', () => {
  const cases: readonly (readonly [config: object, expected: string])[] = [
    [
      { storage: { fsync: 'alway' } },
      'storage.fsync: "alway" is not allowed. Expected "always", "interval" or "never". Did you mean "always"?',
    ],
    [{ stroage: 'memory' }, 'unknown option "stroage". Did you mean "storage"?'],
    [{ storage: { dirr: 'x' } }, 'storage: unknown option "dirr". Did you mean "dir"?'],
    [{ raft: { zzz: 1 } }, 'raft: unknown option "zzz". Expected electionTimeoutMs, heartbeatMs or leaseMs.'],
    [
      { storage: 'memroy' },
      'storage: "memroy" is not allowed. Expected "memory" or object. Did you mean "memory"?',
    ],
    [
      { storage: './data' },
      `storage: "./data" is not allowed. Expected "memory" or object. Write { dir: './data' }.`,
    ],
    [{ log: 'debug' }, `log: expected object, found "debug". Write { level: 'debug' }.`],
    [{ log: false }, `log: expected object, found false. Write { level: 'silent' }.`],
    [
      { log: { level: 'off' } },
      'log.level: "off" is not allowed. Expected "trace", "debug", "info", "warn", "error", "fatal" or "silent". Did you mean "silent"?',
    ],
    [{ node: 'n1' }, `node: expected object, found "n1". Write { id: 'n1' }.`],
    [{ node: { id: 1 } }, 'node.id: expected string, found 1. Write "1", in quotes.'],
    [{ node: { name: 'n1' } }, 'node: unknown option "name". Did you mean "node.id"?'],
    [
      { storage: { fsync: true } },
      'storage.fsync: true is not allowed. Expected "always", "interval" or "never".',
    ],
    [{ storage: { path: 'x' } }, 'storage: unknown option "path". Did you mean "storage.dir"?'],
    [{ dir: 'x' }, 'unknown option "dir". Did you mean "storage.dir"?'],
    [{ consistency: 'strong' }, 'unknown option "consistency". Did you mean "reads.consistency"?'],
    [{ port: 4000 }, 'unknown option "port". Did you mean "plugins.http.port"?'],
    [
      { plugins: { http: { cors: true } } },
      'plugins.http: unknown option "cors". Did you mean "plugins.http.corsOrigins"?',
    ],
    [
      { plugins: { http: { corsOrigins: 'https://a.example' } } },
      'plugins.http.corsOrigins: expected array, found "https://a.example". Write ["https://a.example"].',
    ],
    [
      { plugins: { http: { corsOrigins: ['https://*.example'] } } },
      'plugins.http.corsOrigins[0]: expected an origin such as "https://console.example.com", or "*" for all, found "https://*.example"',
    ],
    [{ nodeId: 'n1' }, 'unknown option "nodeId". Did you mean "node.id"?'],
    [{ http: { port: 4000 } }, 'unknown option "http". Did you mean "plugins.http"?'],
    [
      { plugins: { http: 'yes' } },
      'plugins.http: expected true, false or an object of options, found "yes". Write true.',
    ],
    [
      { plugins: { http: null } },
      'plugins.http: expected true, false or an object of options, found null. Write true.',
    ],
    [
      { plugins: ['http'] },
      'plugins: expected an object of plugins by name, found an array. Write { "http": true }',
    ],
    [
      { cluster: { name: 'a', members: ['n1=10.0.0.1:4100'] } },
      `cluster.members: expected object, found an array. Write { n1: '10.0.0.1:4100' }, with a name for each.`,
    ],
    [{ storage: Promise.resolve('memory') }, 'storage: found a promise (await missing?)'],
    [{ storage: 5 }, 'storage: 5 is not allowed. Expected "memory" or object.'],
    [{ storage: [] }, 'storage: an array is not allowed. Expected "memory" or object.'],
    [
      { timeoutMs: '5000' },
      'timeoutMs: expected integer (milliseconds), found "5000". Write 5000, without quotes.',
    ],
    [{ timeoutMs: '5s' }, 'timeoutMs: expected integer (milliseconds), found "5s". Write 5000.'],
    [
      { limits: { valueBytes: '2 MiB' } },
      'limits.valueBytes: expected integer (bytes), found "2 MiB". Write 2097152.',
    ],
    [
      { limits: { valueBytes: 2 ** 25 } },
      'limits.valueBytes: expected at most 16777216 bytes, found 33554432',
    ],
    [{ timeoutMs: 0 }, 'timeoutMs: expected at least 1 milliseconds, found 0'],
    [{ timeoutMs: 1.5 }, 'timeoutMs: expected integer (milliseconds), found 1.5.'],
    [{ timeoutMs: Number.NaN }, 'timeoutMs: expected integer (milliseconds), found NaN.'],
    [{ timeoutMs: 10n }, 'timeoutMs: expected integer (milliseconds), found 10n.'],
    [{ log: null }, 'log: expected object, found null.'],
    [{ timeoutMs: '5_000' }, 'timeoutMs: expected integer (milliseconds), found "5_000". Write 5000.'],
    [
      { log: pino({ level: 'silent' }) },
      'log: expected a plain object of options, found an instance. A pino logger belongs in log.logger: { log: { logger } }.',
    ],
    [
      { log: console },
      'log: expected a plain object of options, found an instance. A pino logger belongs in log.logger: { log: { logger } }.',
    ],
    [
      { plugins: { http: new URL('http://127.0.0.1') } },
      'plugins.http: expected true, false or an object of options, found an object',
    ],
    [{ log: { logger: console } }, 'log.logger: expected a pino logger, found one without fatal and child'],
    [{ log: { file: 'x' } }, 'log: unknown option "file". Expected level, format or logger.'],
    [{ plugins: { watch: true } }, 'plugins.watch: no plugin named "watch". Did you mean "event-stream"?'],
    [
      { plugins: { colour: true } },
      'plugins.colour: no plugin named "colour". Expected audit-log, auth, autopilot, backup, cache, compression, console, coordination, event-stream, http, otel, prometheus or query. A plugin that is not built in is listed in `use`.',
    ],
    [{ log: () => ({}) }, 'log: expected object, found a function.'],
    [{ storage: { dir: '' } }, 'storage.dir: expected at least 1 character, found 0'],
    [
      { node: { id: 'a b' } },
      'node.id: expected a letter or digit, then up to 62 letters, digits, dots, dashes and underscores, found "a b"',
    ],
    [{ plugins: [] }, 'plugins: expected an object of plugins by name, found an array'],
    [{ use: 'acme' }, 'use: expected an array, found "acme"'],
    [{ env: [] }, 'env: expected an object of modes, found an array'],
    [{ env: { test: true } }, 'env.test: expected an object of options, found true'],
    [{ env: { test: { env: {} } } }, 'env.test.env: a mode has no modes of its own'],
  ]
  for (const [config, expected] of cases) {
    test(expected, async () => assert.deepEqual(await problems(config), [expected]))
  }
})

describe("the application's own logger", () => {
  const logger = pino({ level: 'silent' })

  test('is used as it is, in code and in a section of a mode', async () => {
    assert.equal((await resolveConfig({ log: { logger } })).logger, logger)
    assert.equal((await resolveConfig({})).logger, undefined)
    const moded = await resolveConfig({ env: { test: { log: { logger } } } }, { mode: 'test' })
    assert.equal(moded.logger, logger)
    assert.deepEqual(moded.log, { level: 'warn', format: 'auto' })
    assert.doesNotMatch(JSON.stringify(printable(moded)), /logger/, 'it is not printed')
  })

  test('has its own level and format: a level beside it has no effect, and causes a warning', async () => {
    const { warnings } = await resolveConfig({ log: { logger, level: 'debug' } })
    assert.deepEqual(warnings, ['log.level: without effect, since log.logger has its own'])
  })

  test('cannot come from a data file', async (t) => {
    const expected =
      'expected a pino logger, found an object. Only code can give one: a config in TypeScript or JavaScript, or open()'
    const dir = project(t, { 'concord.config.json': '{ "log": { "logger": { "level": "info" } } }' })
    const error = await failure('CONFIG_INVALID', loadConfig({ cwd: dir, env: {} }))
    assert.deepEqual(lines(error), [`log.logger: ${expected}`])
    assert.deepEqual(await problems({ env: { other: { log: { logger: {} } } } }), [
      `env.other.log.logger: ${expected}`,
    ])
    const half = { log: { logger: { info: () => {}, child: () => {} } } }
    assert.deepEqual(await problems(half), [
      'log.logger: expected a pino logger, found one without trace, debug, warn, error and fatal',
    ])
  })
})

describe('all at once', () => {
  test('every problem is listed once, with the file', async (t) => {
    const cwd = project(t, {
      'concord.config.json': JSON.stringify({
        stroage: 'memory',
        timeoutMs: '1',
        plugins: { htpp: true },
        env: { production: { log: { levle: 'info' } }, test: { log: { level: 'loud' } } },
      }),
    })
    const error = await failure('CONFIG_INVALID', loadConfig({ cwd, env: { CONCORD_RAFT_LEASE_MS: 'long' } }))
    assert.deepEqual(lines(error), [
      'plugins.htpp: no plugin named "htpp". A plugin that is not built in is listed in `use`.',
      'unknown option "stroage". Did you mean "storage"?',
      'timeoutMs: expected integer (milliseconds), found "1". Write 1, without quotes.',
      'CONCORD_RAFT_LEASE_MS (raft.leaseMs): expected integer (milliseconds), found "long".',
      'env.production.log: unknown option "levle". Did you mean "level"?',
      'env.test.log.level: "loud" is not allowed. Expected "trace", "debug", "info", "warn", "error", "fatal" or "silent".',
    ])
    assert.match(error.message, /^(?:\/|[A-Z]:\\).*concord\.config\.json: 6 problems\n {2}plugins\.htpp: /)
  })

  test('problems in an active and in an inactive mode have the same path', async () => {
    const config = { env: { production: { timeoutMs: -1 } } }
    const expected = ['env.production.timeoutMs: expected at least 1 milliseconds, found -1']
    assert.deepEqual(await problems(config), expected)
    assert.deepEqual(await problems(config, 'production'), expected)
  })

  test('a required option may be missing in a mode, but not in the merged config', async () => {
    const cluster = { name: 'app', members: { n1: '10.0.0.1:4100' } }
    const { cluster: merged } = await resolveConfig(
      { cluster, env: { production: { cluster: { secret: 'a secret of some length' } } } },
      { mode: 'production' },
    )
    assert.equal(merged?.name, 'app')
    assert.equal(merged.secret, 'a secret of some length')
    assert.deepEqual(await problems({ cluster: { members: { n1: 'h:1' } } }), [
      'cluster: missing required option "name"',
    ])
    // Not in force: a variable of that environment may say the rest.
    await resolveConfig({ env: { production: { cluster: { name: 'app' } } } })
  })
})

describe('hostile objects', () => {
  test('__proto__ in JSON is an unknown option and changes no prototype', async (t) => {
    const files = {
      'concord.config.json':
        '{ "__proto__": { "timeoutMs": 1 }, "log": { "__proto__": { "level": "trace" } } }',
    }
    const error = await failure('CONFIG_INVALID', loadConfig({ cwd: project(t, files), env: {} }))
    assert.deepEqual(
      lines(error).map((line) => line.replace(/ Expected .*/, '')),
      ['unknown option "__proto__".', 'log: unknown option "__proto__".'],
    )
    assert.equal(({} as { timeoutMs?: number }).timeoutMs, undefined)

    const inEnv = {
      'concord.config.json': '{ "env": { "__proto__": { "timeoutMs": 0 }, "test": { "__proto__": {} } } }',
    }
    const other = await failure('CONFIG_INVALID', loadConfig({ cwd: project(t, inEnv), env: {} }))
    assert.deepEqual(
      lines(other).map((line) => line.replace(/ Expected .*/, '')),
      [
        'env.__proto__.timeoutMs: expected at least 1 milliseconds, found 0',
        'env.test: unknown option "__proto__".',
      ],
    )
  })

  test('names of Object.prototype are unknown options like any other', async () => {
    assert.deepEqual(
      (await problems({ constructor: 1, log: { toString: 1 } })).map((line) => line.split('.')[0]),
      ['unknown option "constructor"', 'log: unknown option "toString"'],
    )
  })

  test('an object that contains itself is refused', async () => {
    const loop: { log?: unknown } = {}
    loop.log = loop
    const error = await failure('CONFIG_INVALID', resolveConfig(loop as Config))
    assert.match(error.message, /log\.log.*nested deeper than 32 objects\. Does it refer to itself\?/)
  })

  test('a config that is not an object is refused', async () => {
    const error = await failure('CONFIG_INVALID', resolveConfig('memory' as never))
    assert.match(error.message, /config: expected an object, found "memory"\. Write \{ storage: 'memory' \}/)
    const dir = await failure('CONFIG_INVALID', resolveConfig('./data' as never))
    assert.match(dir.message, /found "\.\/data"\. Write \{ storage: \{ dir: "\.\/data" \} \}/)
  })

  test('a secret is not repeated in the error about it', async () => {
    const found = await problems({ cluster: { name: 'app', members: { n1: 'h:1' }, secret: 'hunter2' } })
    assert.deepEqual(found, ['cluster.secret: expected at least 16 characters, found 7'])
    const wrong = await failure('CONFIG_INVALID', resolveConfig({ cluster: { secret: 12345678 } } as never))
    assert.doesNotMatch(wrong.message, /12345678/)
  })
})

describe('options that have to fit together', () => {
  const members = { n1: '10.0.0.1:4100', n2: '10.0.0.2:4100' }
  const secret = 'sixteen letters!'
  const node = { id: 'n1' }
  const cases: readonly (readonly [config: object, expected: string])[] = [
    [{ raft: { leaseMs: 90 } }, 'raft.leaseMs: expected at least twice raft.heartbeatMs (50), found 90'],
    [
      { raft: { electionTimeoutMs: 150 } },
      'raft.electionTimeoutMs: expected at least 15 more than raft.leaseMs (150), found 150',
    ],
    [
      { snapshot: { keepBytes: 2 ** 27 } },
      'snapshot.keepBytes: expected at most snapshot.logBytes (67108864), found 134217728',
    ],
    [
      { limits: { valueBytes: 2 ** 24, queueBytes: 2 ** 20 } },
      'limits.queueBytes: expected at least limits.valueBytes (16777216), found 1048576',
    ],
    [
      { node: { id: 'n4' }, cluster: { name: 'app', members, secret } },
      'cluster.members: expected this node, whose node.id is "n4", among the founders, or cluster.advertise, the address of a node that joins them',
    ],
    [
      { node: {}, cluster: { name: 'app', members, secret } },
      'node.id: expected the name of this node (cluster.members has n1, n2), found none',
    ],
    [
      { node: { id: undefined }, cluster: { name: 'app', expect: 3, discovery: { multicast: true } } },
      'node.id: expected the name of this node (different on each node), found none',
    ],
    [
      { node, cluster: { name: 'app', members: { n1: 'h:4100', n2: 'H:4100' }, secret } },
      'cluster.members.n2: expected an address of its own, found that of "n1", H:4100',
    ],
    [
      { cluster: { name: 'app', members: { n1: 'h:99999' } } },
      'cluster.members.n1: expected a port of 1 to 65535, found 99999',
    ],
    [
      { node, cluster: { name: 'app', members, secret, tls: { ca: 'a', cert: 'b', key: 'c' } } },
      'cluster: has both secret and tls; peers authenticate by one of them',
    ],
    [
      { node, cluster: { name: 'app', members, listen: '0.0.0.0:4100' } },
      'cluster.listen: 0.0.0.0:4100 is not a loopback address; set cluster.secret, cluster.tls or insecure: true',
    ],
    [
      { cluster: { name: 'app', members: { n1: 'nowhere' } } },
      'cluster.members.n1: expected host:port, an IPv6 host in brackets, found "nowhere"',
    ],
    [{ cluster: { name: 'app', members: {} } }, 'cluster.members: expected at least 1 entry, found 0'],
  ]
  for (const [config, expected] of cases) {
    test(expected, async () => assert.deepEqual(await problems(config), [expected]))
  }

  test('a node that joins the founders sets the address where it is reached', async () => {
    const advertise = '10.0.0.4:4100'
    const joining = { node: { id: 'n4' }, cluster: { name: 'app', members, secret, advertise } }
    assert.equal((await resolveConfig(joining)).cluster?.advertise, advertise)
  })

  test('valid combinations are accepted', async () => {
    await resolveConfig({ node, cluster: { name: 'app', members, secret, listen: '0.0.0.0:4100' } })
    await resolveConfig({ cluster: { name: 'app', members: { n1: '[::1]:4100' }, listen: '[::1]:0' } })
    await resolveConfig({ node, cluster: { name: 'app', members, listen: '0.0.0.0:4100', insecure: true } })
  })

  test('the default of `cluster.listen` warns without a secret, when other members connect to another address', async () => {
    const warnings = async (cluster: object): Promise<readonly string[]> =>
      (await resolveConfig({ node, cluster: { name: 'app', ...cluster } })).warnings
    const at = (host: string, port: number) => ({
      members: { n1: `${host}:${port}`, n2: `${host}:${port + 1}` },
    })
    assert.deepEqual(await warnings(at('10.0.0.1', 4100)), [
      `cluster.listen has its default, 127.0.0.1:4100, but the other members connect to this node at 10.0.0.1:4100. Write listen: '0.0.0.0:4100'`,
    ])
    assert.deepEqual(await warnings(at('127.0.0.1', 4200)), [])
    assert.deepEqual(await warnings(at('127.0.0.1', 4100)), [])
    assert.deepEqual(await warnings({ ...at('10.0.0.1', 4100), listen: '127.0.0.1:5000' }), [])
    assert.deepEqual(await warnings({ members: { n1: '10.0.0.1:4100' } }), [])
  })

  test('a node with a secret listens where the other members connect to it', async () => {
    const listen = async (n1: string, more: object = {}): Promise<string | undefined> => {
      const cluster = { name: 'app', secret, members: { n1, n2: '127.0.0.1:4109' }, ...more }
      return (await resolveConfig({ node, cluster })).cluster?.listen
    }
    assert.equal(await listen('127.0.0.1:4102'), '127.0.0.1:4102')
    assert.equal(await listen('localhost:4102'), '127.0.0.1:4102')
    assert.equal(await listen('[::1]:4102'), '[::1]:4102')
    assert.match((await listen('host:14100'))!, /^(?:0\.0\.0\.0|\[::]):14100$/)
    assert.match((await listen('host:1', { advertise: 'host:2' }))!, /^(?:0\.0\.0\.0|\[::]):2$/)
    assert.equal(await listen('host:14100', { secret: undefined, insecure: true }), '127.0.0.1:4100')
    assert.equal(await listen('host:14100', { listen: '127.0.0.1:4100' }), '127.0.0.1:4100')
    assert.equal(await listen('127.0.0.1:14100', { listen: '0.0.0.0:4100' }), '0.0.0.0:4100')
    assert.equal(await listen('127.0.0.1:14100', { advertise: '127.0.0.1:14100' }), '127.0.0.1:4100')
  })

  test('an interval without `fsync: interval` warns', async () => {
    const { warnings } = await resolveConfig({ storage: { intervalMs: 5 } })
    assert.deepEqual(warnings, ['storage.intervalMs has no effect: storage.fsync is "always"'])
    assert.deepEqual((await resolveConfig({ storage: { intervalMs: 5, fsync: 'interval' } })).warnings, [])
  })
})

describe('who founds a cluster', () => {
  const name = 'app'
  const node = { id: 'n2' }
  test('is set once: by members or by a number', async () => {
    const members = { n1: '127.0.0.1:4100' }
    const discovery = { multicast: true }
    const either = 'cluster: expected either members or expect, who founds the cluster; found'
    assert.deepEqual(await problems({ cluster: { name } }), [`${either} neither`])
    assert.deepEqual(
      await problems({ node: { id: 'n1' }, cluster: { name, members, expect: 3, discovery } }),
      [`${either} both`],
    )
    await resolveConfig({ node, cluster: { name, expect: 3, discovery } })
  })

  test('is set by a number only with discovery, and with an address where this node can be reached', async () => {
    assert.deepEqual(await problems({ node, cluster: { name, expect: 3 } }), [
      'cluster.discovery: expected dns or multicast with cluster.expect, how nodes find each other; found none',
    ])
    assert.deepEqual(
      await problems({ node, cluster: { name, expect: 3, discovery: { dns: ['h:0', 'a:b:1'] } } }),
      [
        'cluster.discovery.dns: expected the name of a service or host:port, found "h:0"',
        'cluster.discovery.dns: expected the name of a service or host:port, found "a:b:1"',
      ],
    )
    const discovery = { dns: ['concord.example.org:4100'] }
    const listen = '0.0.0.0:4100'
    const secret = 'a secret of some length'
    assert.deepEqual(await problems({ node, cluster: { name, expect: 3, discovery, listen, secret } }), [
      'cluster.advertise: expected, since other nodes cannot reach this node at 0.0.0.0:4100',
    ])
  })
})
