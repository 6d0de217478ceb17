/** A caller's text of any length gets a short error and short lines in the log, wherever it is given. */
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { type Field, isRequired } from '../../../engine/plugin-host/operations/input-fields.ts'
import { ConcordError, definePlugin, operation } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import { type Concord, type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const LONG = 'y'.repeat(100_000)
/** Of an error of Concord's own, with its details. */
const SHORT = 1500
const token = `sk_concord_${'t'.repeat(32)}`

/** Echoes its input whole, as a third party's plugin may. */
const careless = definePlugin({
  name: 'careless',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ log }) => log,
  operations: {
    echo: operation({
      summary: 'refuse a text',
      input: { text: { type: 'string' } },
      access: 'store',
      effect: 'read',
      run({ service }, { text }) {
        ;(service as pino.Logger).warn({ text, err: new Error(text) }, `refused ${text}`)
        throw new ConcordError('INVALID_ARGUMENT', `found ${text}, expected none`, { details: { text } })
      },
    }),
  },
})

interface Subject {
  readonly node: Concord
  readonly db: Store
  readonly dir: string
  readonly lines: readonly string[]
}

async function start(t: TestContext): Promise<Subject> {
  const dir = await temporary(t)
  const lines: string[] = []
  const on = ['audit-log', 'backup', 'cache', 'careless', 'console', 'coordination', 'event-stream', 'query']
  const node = await open({
    storage: { dir, fsync: 'never' },
    log: { logger: pino({ level: 'trace' }, { write: (line) => void lines.push(line) }) },
    use: [careless],
    plugins: {
      ...Object.fromEntries(on.map((name) => [name, true])),
      auth: { bootstrapToken: token },
      http: { port: 0, docs: false },
    },
  })
  atEnd(t, () => node.close())
  const db = node.with({ token })
  await until('the token exists', () => db.status().catch(() => undefined))
  return { node, db, dir, lines }
}

/** Calls a method by its name, such as `tokens.create`, and reads the first record of a stream. */
async function call(db: Store, name: string, ...given: readonly unknown[]): Promise<unknown> {
  const [method, group] = name.split('.').toReversed() as [string, string?]
  const owner = (group === undefined ? db : Object(db)[group]) as Record<
    string,
    (...all: unknown[]) => unknown
  >
  const result = owner[method]!(...given)
  if (!(Symbol.asyncIterator in Object(result))) return result
  for await (const record of result as AsyncIterable<unknown>) return record
  return undefined
}

function sampleOf(field: Field): unknown {
  if (field.type === 'string') return field.enum?.[0] ?? 'a'
  return field.type === 'array' ? [] : field.type === 'value' ? 'a' : 1
}

/** For each operation of the built-in plugins: an unknown field, and a long text in each of its fields. */
async function operationCalls(): Promise<(readonly [string, object])[]> {
  const modules = await Promise.all(Object.values(builtins).map((load) => load()))
  const exported = modules.flatMap((module) => Object.values(module)) as Partial<AnyDefinition>[]
  const all = exported.flatMap(({ operations = {} }) => Object.entries(operations))
  return all.flatMap(([name, { input = {} }]) => {
    const fields = Object.entries(input)
    const required = fields.filter(([, field]) => isRequired(field))
    const valid = Object.fromEntries(required.map(([field, declared]) => [field, sampleOf(declared)]))
    const changes = fields.flatMap(([field, { type }]) =>
      (type === 'value' || type === 'array' ? [LONG, [LONG], { [LONG]: 1 }, [{ [LONG]: 1 }]] : [LONG]).map(
        (given) => ({ [field]: given }),
      ),
    )
    return [{ [LONG]: 1 }, ...changes].map((change) => [name, { ...valid, ...change }] as const)
  })
}

const STORE_CALLS: readonly (readonly [string, ...unknown[]])[] = [
  ['put', LONG, 1],
  ['put', LONG, 1, { ttl: -1 }],
  ['put', 'a', 1, { [LONG]: 1 }],
  ['put', 'a', 1, LONG],
  ['put', 'a', 1, { ttl: '1'.repeat(100_000) }],
  ['put', 'a', { [LONG]: Symbol('no value') }],
  ['get', 'a', { token: LONG }],
  ['putMany', [{ key: 'a', value: 1, [LONG]: 1 }]],
  ['txn', { [LONG]: 1 }],
  ['txn', { success: [{ op: 'get', key: 'a', [LONG]: 1 }] }],
  ['cluster.removeMember', LONG],
  ['cluster.transferLeadership', LONG],
  ['lock', 'a', { [LONG]: 1 }],
  ['count', { where: { path: `${'a.'.repeat(50_000)}a`, eq: 1 } }],
]

test('errors and lines of the log are short, on a node and through a client', async (t) => {
  const { db, dir, lines } = await start(t)
  const client = await connect(dir, { token })
  atEnd(t, () => client.close())
  const long: string[] = []
  const check = (name: string, error: unknown): void => {
    assert.ok(ConcordError.is(error), `${name}: ${String(error).slice(0, 200)}`)
    const text = JSON.stringify(error)
    if (text.length > SHORT) long.push(`${name}: ${text.replaceAll(/y{100,}/g, 'y…')}`)
  }
  for (const store of [db, client]) {
    for (const [name, ...given] of STORE_CALLS)
      check(name, await call(store, name, ...given).catch((error: unknown) => error))
    for (const [name, input] of await operationCalls()) {
      await call(store, name, input).catch((error: unknown) => check(name, error))
      // The next index of this name would be refused with both definitions.
      if (name === 'indexes.create') await db.indexes.drop({ name: 'a' })
    }
  }
  assert.deepEqual(long, [])
  assert.deepEqual(
    lines.filter((line) => line.length > 3 * SHORT).map((line) => line.slice(0, 300)),
    [],
  )
})

test('the message of a plugin keeps its start and its end, and its log line is cut', async (t) => {
  const { db, lines } = await start(t)
  await assert.rejects(call(db, 'echo', { text: LONG }), {
    message: /^found y{4000,4100}… \(\d+ more characters\) …y{4000,4100}, expected none$/,
    details: { text: `${'y'.repeat(100)}…` },
  })
  const line = lines.find((one) => one.includes('refused y'))!
  assert.ok(line.length < 4 * 8192 + SHORT, `${line.length}`)
})

async function request(
  { node }: Subject,
  route: string,
  body?: string,
  headers = {},
): Promise<[number, string]> {
  const [method, path] = route.split(' ') as [string, string]
  const response = await fetch(`${node.plugin('http').url}/api/v1${path}`, {
    method,
    headers: {
      authorization: `Bearer ${token}`,
      connection: 'close',
      'content-type': 'application/json',
      ...headers,
    },
    ...(body !== undefined && { body }),
  })
  return [response.status, await response.text()]
}

test('errors over HTTP are short', async (t) => {
  const subject = await start(t)
  const inHead = LONG.slice(0, 6000)
  const many = Object.fromEntries(Array.from({ length: 10_000 }, (_, at) => [`f${at}`, 1]))
  const requests: (readonly [route: string, body?: unknown, headers?: object])[] = [
    ['POST /limits/take', { key: 'a', limit: 1, window: 1, [LONG]: 1 }],
    ['POST /limits/take', { key: 'a', limit: 1, window: 1, algorithm: LONG }],
    ['POST /limits/take', { key: 'a', limit: '1'.repeat(100_000), window: 1 }],
    ['POST /limits/take', { key: 'a', limit: 1, window: 1, ...many }],
    ['POST /txn', { success: [{ op: 'get', key: 'a', [LONG]: 1 }] }],
    ['POST /txn', { success: [{ op: { toString: LONG }, key: 'a' }] }],
    ['POST /kv/bulk', { operations: [{ key: LONG, value: 1, ttl: 1e-9 }] }],
    ['PUT /kv/a', `{"${LONG}":1,"${LONG}":2}`],
    ['PUT /kv/a', `{"value":${'1'.repeat(100_000)}}`],
    ['PUT /kv/a', { value: { $date: LONG } }],
    ['PUT /kv/a', { value: 1 }, { 'if-match': `W/"${inHead}"` }],
    ['PUT /kv/a', { value: 1 }, { 'idempotency-key': inHead }],
    ['PUT /kv/a', { value: 1 }, { 'content-type': `a/${inHead}` }],
    [`GET /kv/a?${inHead}=1`],
    [`GET /kv?cursor=${inHead}`],
    [`GET /${inHead}`],
    [`GET /KV/${inHead}`],
    [`GET /backups/${inHead}/verify`],
  ]
  for (const [route, body, headers] of requests) {
    const [status, text] = await request(
      subject,
      route,
      typeof body === 'object' ? JSON.stringify(body) : (body as never),
      headers,
    )
    assert.ok(
      status >= 400 && status < 500 && text.length < SHORT,
      `${route.slice(0, 40)} ${Object.keys(headers ?? {}).join()}: ${status} ${text.slice(0, 300)}`,
    )
  }
})

test('a bigint of more than 10,000 digits is hexadecimal in JSON', async (t) => {
  const subject = await start(t)
  const put = (text: string) => request(subject, 'PUT /kv/n', JSON.stringify({ value: { $bigint: text } }))
  const largest = '9'.repeat(10_000)
  const next = `0x${(BigInt(largest) + 1n).toString(16)}`
  for (const text of [largest, `-${largest}`, next, `-${next}`, `0x${'f'.repeat(2_000_000)}`]) {
    assert.equal((await put(text))[0], 200)
    assert.ok((await request(subject, 'GET /kv/n'))[1].includes(`{"$bigint":"${text}"}`))
  }
  assert.ok((await subject.db.get('n')) === (1n << 8_000_000n) - 1n)
  const [status, text] = await put('7'.repeat(2_000_000))
  assert.equal(status, 400)
  assert.match(text, /found 2000000 digits, expected at most 10000; write a larger one in hexadecimal/)
})

test('import reads the long decimal bigints of earlier exports, and its errors are short', async (t) => {
  const { db, dir } = await start(t)
  const cwd = await temporary(t)
  const run = commands(t, cwd)
  const importLine = async (item: object) => {
    await writeFile(join(cwd, 'keys.jsonl'), `${JSON.stringify(item)}\n`)
    return run(['import', 'keys.jsonl', '--data', dir], { env: { CONCORD_TOKEN: token } })
  }
  const digits = `-${'7'.repeat(20_000)}`
  const asText = JSON.stringify({ $bigint: digits })
  assert.equal((await importLine({ key: 'n', value: [{ $bigint: digits }, asText] })).stderr, '')
  assert.deepEqual(await db.get('n'), [BigInt(digits), asText])
  for (const item of [
    { key: 'a', value: 1, [LONG]: 1 },
    { key: LONG, value: 1 },
    { key: 'a', value: 1, ttl: '1'.repeat(100_000) },
  ]) {
    const { code, stderr } = await importLine(item)
    assert.ok(code !== 0 && stderr.length < SHORT, stderr.slice(0, 300))
  }
})

test('a config with thousands of unknown options lists the first ones', async () => {
  const unknown = Array.from({ length: 5000 }, (_, at) => [`${at}${LONG.slice(0, 500)}`, 1])
  await assert.rejects(open(Object.fromEntries(unknown) as Config), {
    code: 'CONFIG_INVALID',
    message: /^config: 5000 problems\n(?:.{100,200}\n){40} {2}and 4960 more$/,
  })
})
