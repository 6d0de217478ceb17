/** The routes of third-party plugins: their streams are always closed, and their errors do not deny a write. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { PassThrough, type Readable } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { pino } from 'pino'
import {
  answer,
  type Context,
  definePlugin,
  derivedStream,
  operation,
  type Route,
} from '../../../engine/plugin.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const FILE = import.meta.filename
const MISSING = `${FILE}.missing`

const streamed = (body: AsyncIterable<string | Uint8Array>, status = 200, type = 'text/plain') =>
  answer({ status, raw: { type, body } })

/** A node with a route whose handler each request chooses, and an operation that streams a file. */
async function served(t: TestContext) {
  let handle: Route['handle']
  let context!: Context
  const files: Readable[] = []
  const read = (path: string): Readable => files[files.push(createReadStream(path)) - 1]!
  const plugin = definePlugin({
    name: 'shop',
    version: '1.0.0',
    apiVersion: 1,
    operations: {
      'shop.order': operation({
        summary: 'write',
        access: 'store',
        effect: 'write',
        touches: () => [],
        run: ({ store }) => store.tokens.list(),
      }),
      'shop.file': operation({
        summary: 'read',
        access: 'public',
        effect: 'read',
        stream: true,
        run: () => read(FILE),
      }),
    },
    setup(ctx) {
      context = ctx
      const responses = { 200: { description: 'Anything.', streams: ['text/event-stream'] } }
      const route = { path: '/shop', tag: 'Shop', summary: 'Shop', permission: 'token', responses } as const
      for (const method of ['GET', 'POST'] as const)
        ctx.routes.add({ ...route, method, handle: (call) => handle(call) })
    },
  })
  const errors: string[] = []
  const logger = pino({ level: 'error' }, { write: (line: string) => errors.push(line) })
  const plugins = {
    shop: true,
    coordination: true,
    auth: { embedded: 'trusted' },
    http: { port: 0, streams: 1 },
  }
  const db = await memoryNode(t, { use: [plugin], plugins: plugins as object, log: { logger } })
  const { id, token } = await db.tokens.create({ name: 'clerk', roles: ['editor'] })
  const url = `${db.plugin('http').url}/api/v1/shop`
  const send = (
    method: string,
    handler: Route['handle'],
    signal: AbortSignal | null = null,
  ): Promise<Response> => {
    handle = handler
    return fetch(url, { method, signal, headers: { authorization: `Bearer ${token}` } })
  }
  const allClosed = () => until('all files are closed', () => files.every(({ closed }) => closed))
  return { db, context, url, id, errors, send, read, allClosed }
}

async function failureOf(response: Response): Promise<unknown[]> {
  const { error } = (await response.json()) as { error: { code: string; outcome: string } }
  return [error.code, error.outcome]
}

test('a file that is not sent is closed, and its error does not reach the process', async (t) => {
  const { url, send, read, allClosed } = await served(t)
  assert.match(await (await send('GET', () => streamed(read(FILE)))).text(), /third-party/)
  assert.equal((await send('GET', () => streamed(read(MISSING)))).status, 500)
  assert.equal((await fetch(`${url}/file`, { method: 'HEAD' })).status, 200)
  for (const path of [FILE, MISSING]) {
    assert.equal((await send('HEAD', () => streamed(read(path)))).status, 200)
    for (const status of [204, 304])
      assert.equal((await send('GET', () => streamed(read(path), status))).status, status)
    assert.equal((await send('GET', () => streamed(read(path), 9999))).status, 500)
    await send('HEAD', () =>
      streamed(
        derivedStream(read(path), async function* (chunks) {
          yield* chunks
        }),
      ),
    )

    const [client, returned] = [new AbortController(), Promise.withResolvers<void>()]
    const tooLate: Route['handle'] = async ({ signal }) => {
      client.abort()
      await once(signal, 'abort')
      returned.resolve()
      return streamed(read(path))
    }
    await assert.rejects(send('GET', tooLate, client.signal))
    await returned.promise
  }
  await allClosed()
})

test('a stream beyond the limit is closed, and so is a quiet one whose client leaves', async (t) => {
  const { send, read, allClosed, errors } = await served(t)
  const quiet = new PassThrough()
  const first = await send('GET', () => streamed(quiet, 200, 'text/event-stream'))
  assert.deepEqual(await failureOf(await send('GET', () => streamed(read(MISSING)))), [
    'RATE_LIMITED',
    'not-applied',
  ])
  const written = await send('POST', ({ store }) => store.put('a', 1).then(() => streamed(read(FILE))))
  assert.deepEqual(await failureOf(written), ['RATE_LIMITED', 'unknown'])
  await allClosed()
  await first.body!.cancel()
  await until('the quiet stream is closed', () => quiet.closed)
  assert.deepEqual(errors, [])
})

for (const [name, end] of Object.entries({
  'is not async': () => ({ done: true }),
  throws: () => assert.fail(),
})) {
  test(`an iterator whose return ${name} is closed once`, async (t) => {
    const clock = stopSystemClock(t)
    const { db, id, send } = await served(t)
    const close = t.mock.fn(end)
    const body = { [Symbol.asyncIterator]: () => ({ next: () => new Promise(() => {}), return: close }) }
    const handle = () => streamed(body as never, 200, 'text/event-stream')
    assert.equal((await send('HEAD', handle)).status, 200)
    const response = await send('GET', handle)
    await db.tokens.revoke({ id })
    await until('the stream is closed', () => clock.advance(500).then(() => close.mock.callCount() > 1))
    assert.match(await response.text(), /UNAUTHORIZED/)
    assert.equal(close.mock.callCount(), 2)
  })
}

test('an error has the outcome unknown however the route has written, and keeps its code', async (t) => {
  const { context, url, send } = await served(t)
  const steps: [string, Route['handle'], string][] = [
    ['GET', ({ store }) => store.get('a'), 'not-applied'],
    ['POST', ({ store }) => store.put('a', 1), 'unknown'],
    ['POST', () => context.store.put('a', 1), 'unknown'],
    ['POST', () => context.space.put('a', 1), 'unknown'],
  ]
  const failures: Record<string, Route['handle']> = {
    INVALID_KEY: ({ store }) => store.put('', 1),
    FORBIDDEN: ({ store }) => store.tokens.list(),
    STOPPED: ({ store }) => store.get('a', { signal: AbortSignal.abort() }),
    INVALID_REQUEST: () => Promise.reject(Object.assign(new Error('declined'), { statusCode: 402 })),
  }
  for (const [method, step, outcome] of steps) {
    for (const [code, fail] of Object.entries(failures)) {
      const response = await send(method, async (call) => (await step(call), fail(call)))
      assert.deepEqual(await failureOf(response), [code, outcome])
      if (outcome === 'unknown') assert.equal(response.headers.get('retry-after'), null)
    }
  }
  // A refusal before the handler keeps its outcome, and so does the error of an operation.
  for (const target of [url, `${url}/order`])
    assert.deepEqual(await failureOf(await fetch(target, { method: 'POST' })), [
      'UNAUTHORIZED',
      'not-applied',
    ])
})
