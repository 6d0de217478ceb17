// The log: what a line contains, and what it never contains.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { pino } from 'pino'
import { ConcordError } from '../../../core/errors.ts'
import { open } from '../../../runtime/index.ts'
import { unlookable } from '../../engine/plugin-host/host-fixture.ts'
import { createLog } from '../../../runtime/lifecycle/node-log.ts'
import { definePlugin } from '../../../engine/plugin.ts'

function capture() {
  const text: string[] = []
  return { text, destination: { write: (line: string) => void text.push(line) } }
}

const SECRET = 'sk_concord_do_not_print'

describe('the log', () => {
  test('names the node, and omits lines below its level', async () => {
    const { text, destination } = capture()
    const { log, flush } = createLog({ node: 'n1', level: 'warn', destination })
    log.info('not this')
    log.warn({ index: 7 }, 'this')
    await flush()
    assert.equal(text.length, 1)
    const line = JSON.parse(text[0] as string) as Record<string, unknown>
    assert.equal(line['node'], 'n1')
    assert.equal(line['index'], 7)
    assert.equal(line['msg'], 'this')
  })

  test('redacts values, tokens and secrets at any depth', () => {
    const { text, destination } = capture()
    const { log } = createLog({ node: 'n1', destination })
    log.info({ value: SECRET, key: 'k' }, 'a put')
    log.info({ request: { options: [{ token: SECRET }] } }, 'a call')
    log.info({ headers: { Authorization: SECRET, cookie: SECRET }, clusterSecret: SECRET }, 'http')
    log.info(
      { passphrase: SECRET, private_key: SECRET, api_key: SECRET, apiKey: SECRET, 'x-api-key': SECRET },
      'keys',
    )
    log.child({ password: SECRET, plugin: 'acme' }).info('a child')
    log.error(new ConcordError('FORBIDDEN', 'no', { details: { token: SECRET, key: 'k' } }), 'an error')
    log.error({ err: new Error('outer', { cause: new Error('inner') }) }, 'a chain')
    log.info({ bytes: new TextEncoder().encode(SECRET), all: new Map([['token', SECRET]]) }, 'containers')
    const all = text.join('')
    assert.deepEqual(
      text.filter((line) => line.includes(SECRET)),
      [],
    )
    assert.ok(!all.includes('115,107,95'))
    assert.equal(all.match(/\[redacted\]/g)?.length, 14)
    assert.match(all, /"key":"k"/)
    assert.match(all, /outer/)
    assert.match(all, /inner/)
  })

  test('handles circular objects', () => {
    const { text, destination } = capture()
    const { log } = createLog({ node: 'n1', destination })
    const circle: Record<string, unknown> = { name: 'round' }
    circle['self'] = circle
    log.info({ circle }, 'round')
    assert.match(text.join(''), /round/)
  })

  test('goes through the logger of the application, also redacted', () => {
    const { text, destination } = capture()
    const { log } = createLog({ node: 'n1', logger: pino({ base: { app: 'shop' } }, destination) })
    log.child({ plugin: 'acme' }).info({ token: SECRET }, 'hello')
    const line = JSON.parse(text[0] as string) as Record<string, unknown>
    assert.deepEqual(
      { app: line['app'], node: line['node'], plugin: line['plugin'], token: line['token'] },
      { app: 'shop', node: 'n1', plugin: 'acme', token: '[redacted]' },
    )
  })

  test("writes redacted lines to the application's logger, at its level", async () => {
    const { text, destination } = capture()
    const acme = definePlugin({
      name: 'acme',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.log.warn({ token: SECRET }, 'from a plugin')
      },
    })
    const logger = pino({ base: { app: 'shop' }, level: 'debug' }, destination)
    const db = await open({
      node: { id: 'n7' },
      storage: 'memory',
      log: { logger: logger.child({ part: 'store' }) },
      use: [acme],
      plugins: { acme: true },
    } as never)
    await db.close()
    const lines = text.map((line) => JSON.parse(line) as Record<string, unknown>)
    assert.ok(lines.length > 1, 'the node logs, too')
    for (const { app, part, node } of lines) assert.deepEqual([app, part, node], ['shop', 'store', 'n7'])
    const entry = lines.find(({ msg }) => msg === 'from a plugin')
    assert.deepEqual([entry?.['plugin'], entry?.['token']], ['acme', '[redacted]'])
    logger.info('still open')
    assert.match(text.at(-1)!, /still open/)
  })

  test('escapes line separators and bidirectional controls in both formats', () => {
    const key = 'a\u2028b\u202ec\u0085'
    for (const format of ['text', 'json'] as const) {
      const { text, destination } = capture()
      createLog({ node: 'n1', format, destination }).log.warn({ key }, key)
      assert.equal(text[0]!.split(String.raw`a\u2028b\u202ec\u0085`).length, 3, text[0])
    }
  })

  test('has one line per message in text format, without control characters, followed by the stack', () => {
    const { text, destination } = capture()
    const { log } = createLog({ node: 'n1', format: 'text', destination })
    log.child({ plugin: 'acme' }).warn({ key: 'a/b', count: 2, odd: 'x y' }, 'one\u001b[31m\ntwo')
    log.error(new Error('boom'), 'failed')
    assert.match(
      text[0] as string,
      /^\d\d:\d\d:\d\d\.\d{3} warn  n1 acme: one\\u001b\[31m\\u000atwo key=a\/b count=2 odd="x y"\n$/,
    )
    assert.match(text[1] as string, /^\S+ error n1: failed\n {2}Error: boom\n {6}at /)
  })

  test('has stack frames only for a mistake in code', () => {
    for (const format of ['text', 'json'] as const) {
      const { text, destination } = capture()
      const { log } = createLog({ node: 'n1', format, destination })
      log.error(new ConcordError('STORAGE_FULL', 'no space', { cause: new Error('ENOSPC') }), 'failed')
      log.error(new ConcordError('INVALID_KEY', 'empty'), 'failed')
      log.error(
        new ConcordError('STOPPED', 'ended', { cause: new ConcordError('INTERNAL', 'bug') }),
        'failed',
      )
      log.error(new ConcordError('STORAGE_FAILED', 'write', { cause: new TypeError('bug') }), 'failed')
      assert.match(text[0]!, /no space.*ENOSPC/s)
      assert.deepEqual(
        text.map((line) => line.includes('    at ')),
        [false, true, true, true],
      )
    }
  })

  test('loses its lines when the logger throws, without further effects', async () => {
    let isBroken = false
    const text: string[] = []
    const write = (line: string): void => {
      if (isBroken) throw new Error('EPIPE')
      text.push(line)
    }
    const logger = Object.assign(pino({ level: 'trace' }, { write }), {
      flush: () => write('flush'),
    })
    const { log, flush } = createLog({ node: 'n1', logger })
    const child = log.child({ plugin: 'acme' }).child({ part: 'a' })
    isBroken = true
    for (const level of ['trace', 'debug', 'info', 'warn', 'error', 'fatal'] as const) {
      log[level]('lost')
      child[level]('lost')
    }
    await flush()
    isBroken = false
    log.error({ err: unlookable() }, 'lost')
    child.info('kept')
    assert.deepEqual([text.length, /"part":"a".*kept/.test(text[0]!)], [1, true])
    assert.throws(() => {
      isBroken = true
      logger.info("the application's own logger is as it was")
    }, /EPIPE/)
  })

  test('is independent of other logs', () => {
    const [one, two] = [capture(), capture()]
    createLog({ node: 'n1', destination: one.destination, level: 'debug' })
    createLog({ node: 'n2', destination: two.destination }).log.debug('not this')
    createLog({ node: 'n2', destination: two.destination }).log.info('this')
    assert.equal(one.text.length, 0)
    assert.equal(two.text.length, 1)
  })
})
