// The application's pino logger treats Concord's lines like its own, and never sees a secret.
import assert from 'node:assert/strict'
import { IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { inspect } from 'node:util'
import { runInNewContext } from 'node:vm'
import { type Logger, type LoggerOptions, pino, stdSerializers } from 'pino'
import { ConcordError } from '../../../core/errors.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'

const SECRET = 'sk_concord_do_not_print'

/** Opens a store with a logger of these options. `log` is that of a plugin, and `lines` has what that plugin logs. */
async function logging(t: TestContext, options: LoggerOptions, config: object = { storage: 'memory' }) {
  const lines: Record<string, unknown>[] = []
  const write = (text: string): void => {
    if (text.includes('"plugin":"acme"')) lines.push(JSON.parse(text) as Record<string, unknown>)
  }
  const logger = pino(options, { write })
  let log!: Logger
  const setup = (ctx: { log: Logger }): void => void (log = ctx.log)
  const acme = definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, setup })
  const db = await open({ ...config, log: { logger }, use: [acme], plugins: { acme: true } } as never)
  atEnd(t, () => db.close())
  lines.length = 0
  return { logger, log, lines }
}

for (const shared of [false, true]) {
  test(`its formatters, serializers, redact paths and mixin apply, with shared: ${shared}`, async (t) => {
    const options: LoggerOptions = {
      formatters: { log: (fields) => ({ ...fields, email: 'masked' }), bindings: () => ({ app: 'shop' }) },
      serializers: { card: () => 'masked', err: (error: Error) => ({ kind: error.name }) },
      redact: ['phone'],
      mixin: () => ({ request: 7 }),
      timestamp: false,
    }
    const storage = { dir: join(await temporary(t), 'data') }
    const { log, lines } = await logging(t, options, { shared, storage })
    log.child({ card: '4111' }).info({ email: 'a@b.c', phone: '555', err: new TypeError('a@b.c') }, 'paid')
    const { level: _, node: __, ...line } = lines[0]!
    assert.deepEqual(line, {
      app: 'shop',
      plugin: 'acme',
      card: 'masked',
      request: 7,
      email: 'masked',
      phone: '[Redacted]',
      err: { kind: 'TypeError' },
      msg: 'paid',
    })
  })
}

test('the level follows that of the logger, unless a child has its own', async (t) => {
  const { logger, log, lines } = await logging(t, { level: 'info' })
  const [child, verbose] = [log.child({}), log.child({})]
  verbose.level = 'trace'
  logger.level = 'silent'
  for (const each of [log, child]) each.error('no')
  verbose.trace('own')
  logger.level = 'debug'
  for (const each of [log, child]) each.debug(each.level)
  assert.deepEqual(
    lines.map(({ msg }) => msg),
    ['own', 'debug', 'debug'],
  )
})

test('no secret reaches a formatter or a line, from fields, errors or bindings', async (t) => {
  const formatters = { log: (fields: object) => ({ ...fields, seen: inspect(fields, { depth: null }) }) }
  const { log, lines } = await logging(t, { formatters, customLevels: { audit: 35 } })
  const error = new ConcordError('FORBIDDEN', 'no', { details: { token: SECRET } })
  const request = new IncomingMessage(new Socket())
  request.headers = { authorization: SECRET }
  request.rawHeaders = ['Authorization', SECRET]
  const changed = log.child({ password: SECRET, failure: error })
  changed.level = 'debug'
  changed.setBindings({ secret: SECRET })
  const given = [
    { token: SECRET },
    error,
    { err: new Error('outer', { cause: error }) },
    { nested: { reason: error } },
    new AggregateError([error]),
    request,
  ]
  for (const each of [log, changed, changed.child({}, { level: 'trace' })]) {
    for (const fields of given) each.info(fields, 'failed')
    ;(each as unknown as Logger<'audit'>).audit({ token: SECRET })
  }
  assert.equal(lines.length, 3 * (given.length + 1))
  assert.doesNotMatch(JSON.stringify(lines), new RegExp(SECRET))
  assert.equal(error.details?.['token'], SECRET)
})

test('secrets that a mixin or a hook adds are redacted before the formatter runs', async (t) => {
  const { log, lines } = await logging(t, {
    mixin: () => ({ user: { name: 'Ada', password: SECRET } }),
    hooks: {
      logMethod(_line, write) {
        write.call(this, { token: SECRET })
      },
    },
    formatters: { log: (fields) => ({ seen: JSON.stringify(fields) }) },
  })
  log.info('paid')
  assert.equal(lines[0]!['seen'], '{"user":{"name":"Ada","password":"[redacted]"},"token":"[redacted]"}')
})

test('an error keeps its class, its code and its cause', async (t) => {
  const { log, lines } = await logging(t, {})
  log.error(new DOMException('too late', { name: 'TimeoutError', cause: new Error('slow') }))
  const { type, code, message } = lines[0]!['err'] as Record<string, unknown>
  assert.deepEqual([type, code, message], ['DOMException', 23, 'too late: slow'])
})

/** Holds its request, as the errors of HTTP clients do. */
class RequestError extends Error {
  readonly code = 'E_REMOTE'
  readonly config = { data: SECRET, url: '/pay' }
  toJSON(): object {
    return { data: this.config.data }
  }
}

test('a foreign error has only its name, message, code, stack and causes, wherever it is logged', async (t) => {
  const { log, lines } = await logging(t, { serializers: stdSerializers })
  const error = new RequestError('refused')
  const given = [
    error,
    { err: error },
    { deep: [{ reason: error }] },
    { err: new ConcordError('PLUGIN_FAILED', 'outer', { cause: error }) },
    { err: new AggregateError([error, { data: SECRET }]) },
    { err: { message: 'refused', data: SECRET } },
    { reason: Object.assign(runInNewContext('new Error("refused")') as Error, { data: SECRET }) },
  ]
  for (const fields of given) log.error(fields, 'failed')
  log.child({ reason: error }).error('failed')
  log.error('failed: %o', error)
  assert.equal(lines.filter((line) => JSON.stringify(line).includes('refused')).length, given.length + 2)
  assert.doesNotMatch(JSON.stringify(lines), new RegExp(SECRET))
  const expected = {
    type: 'RequestError',
    name: 'Error',
    message: 'refused',
    code: 'E_REMOTE',
    stack: error.stack,
  }
  assert.deepEqual([lines[1]!['err'], lines[2]!['deep']], [expected, [{ reason: expected }]])
})

test('a plain object without any field of an error is logged as `err` like any other field', async (t) => {
  const { log, lines } = await logging(t, {})
  log.error({ err: { status: 503, token: SECRET } }, 'failed')
  assert.deepEqual(lines[0]!['err'], { status: 503, token: '[redacted]' })
})

test('an error with cycles or very many causes gives a short line', async (t) => {
  const { log, lines } = await logging(t, {})
  const cyclic = new AggregateError([])
  Object.assign(cyclic, { cause: cyclic, errors: [cyclic, cyclic, cyclic] })
  const wide = new AggregateError(Array.from({ length: 1000 }, () => new Error('one of many')))
  for (const err of [cyclic, wide]) log.error({ err }, 'failed')
  assert.deepEqual(
    lines.map((line) => JSON.stringify(line).match(/"stack"/g)?.length),
    [1, 15],
  )
})

test("the application's own serializer gets the whole error, but only under its name", async (t) => {
  const { log, lines } = await logging(t, { serializers: { err: (error: RequestError) => error.config.url } })
  const error = new RequestError('refused')
  log.error(error)
  log.error({ err: error, other: error })
  assert.deepEqual(
    lines.map(({ err }) => err),
    ['/pay', '/pay'],
  )
  assert.doesNotMatch(JSON.stringify(lines), new RegExp(SECRET))
})
