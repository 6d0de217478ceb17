// Streams of operations, on every surface: complete and in order, at the pace of their reader, and closed at
// the source as soon as the reader has gone, whatever the reason.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { describe, test, type TestContext } from 'node:test'
import { AbortError, type Concord, ConcordError, connect, type Remote } from '../../../runtime/index.ts'
import type { OperationCall } from '../../../engine/plugin.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { all, call, declared, pluginOf } from './surfaces.ts'

interface Row {
  readonly at: number
  readonly filling?: string
}

type Stream = AsyncIterableIterator<Row>

/** An endless source, which counts its reads and its ends. */
class Source {
  /** The number of requested records. */
  asked = 0
  ended = 0
  readonly filling: string
  /** No record follows after this many. */
  readonly pauseAt: number
  readonly operation = declared({
    stream: true,
    run: ({ signal }: OperationCall) => this.rows(signal),
  })

  constructor({ pauseAt = Infinity, bytes = 0 } = {}) {
    this.pauseAt = pauseAt
    this.filling = 'x'.repeat(bytes)
  }

  async *rows(signal: AbortSignal): AsyncGenerator<Row> {
    try {
      for (let at = 0; ; at++) {
        this.asked++
        if (at === this.pauseAt) await once(signal, 'abort')
        yield this.filling === '' ? { at } : { at, filling: this.filling }
      }
    } finally {
      this.ended++
    }
  }
}

interface World {
  readonly db: Concord
  readonly remote: Remote
  readonly url: string
}

async function world(
  t: TestContext,
  operations: Readonly<Record<string, object>>,
  http = {},
): Promise<World> {
  const dir = await temporary(t)
  const use = [pluginOf(operations)]
  const db = await fileNode(t, dir, { use, plugins: { sample: true, http: { port: 0, ...http } } } as never)
  const remote = await connect(`${dir}/data`)
  atEnd(t, () => remote.close())
  return { db, remote, url: `${db.plugin('http').url}/api/v1` }
}

const streamOf = (store: unknown, name: string, input?: object): Stream =>
  call(store, name, input) as unknown as Stream

async function response(url: string): Promise<IncomingMessage> {
  const [answer] = (await once(get(url, { agent: false }), 'response')) as [IncomingMessage]
  return answer
}

/** The records of a response in lines of JSON, as they arrive. */
async function* rowsIn(
  answer: IncomingMessage,
): AsyncGenerator<Row & { readonly error?: { readonly code: string } }> {
  let rest = ''
  for await (const chunk of answer.setEncoding('utf8') as AsyncIterable<string>) {
    const lines = (rest + chunk).split('\n')
    rest = lines.pop()!
    for (const line of lines) yield JSON.parse(line) as Row
  }
  assert.equal(rest, '')
}

async function take(rows: AsyncIterator<Row>, count: number): Promise<number[]> {
  const found: number[] = []
  while (found.length < count) found.push(((await rows.next()) as IteratorYieldResult<Row>).value.at)
  return found
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at)

describe('a stream', () => {
  test('is complete and in order on every surface', async (t) => {
    const count = declared({
      stream: true,
      input: { to: { type: 'integer' } },
      async *run(_: unknown, { to }: { readonly to: number }) {
        for (let at = 0; at < to; at++) yield { at }
      },
    })
    const { db, remote, url } = await world(t, { count })
    for (const store of [db, remote]) {
      for (const to of [0, 1, 256, 257, 3000])
        assert.deepEqual(
          (await all(streamOf(store, 'count', { to }))).map(({ at }) => at),
          upTo(to),
        )
    }
    const answer = await response(`${url}/count?to=3000`)
    assert.equal(answer.headers['content-type'], 'application/x-ndjson')
    assert.deepEqual(
      (await all(rowsIn(answer))).map(({ at }) => at),
      upTo(3000),
    )
  })

  test('gives each of several concurrent calls of `next` a record of its own', async (t) => {
    const { db, remote } = await world(t, { rows: new Source().operation })
    for (const store of [db, remote]) {
      const rows = streamOf(store, 'rows')
      const found = await Promise.all(upTo(300).map(() => rows.next()))
      assert.deepEqual(
        found.map(({ value }) => (value as Row).at),
        upTo(300),
      )
      await rows.return!()
      assert.deepEqual(await rows.next(), { done: true, value: undefined })
    }
  })

  test('delivers an error after the records before it', async (t) => {
    const breaks = declared({
      stream: true,
      async *run() {
        yield* [{ at: 0 }, { at: 1 }]
        throw new Error('no more')
      },
    })
    const { db, remote, url } = await world(t, { breaks })
    for (const store of [db, remote]) {
      const rows = streamOf(store, 'breaks')
      assert.deepEqual(await take(rows, 2), [0, 1])
      const error = (await rejection(rows.next())) as ConcordError
      assert.deepEqual(
        [error.code, error.message],
        ['PLUGIN_FAILED', 'plugin "sample": breaks failed: no more'],
      )
      assert.equal((await rows.next()).done, true)
    }
    const [, , last, ...rest] = await all(rowsIn(await response(`${url}/breaks`)))
    assert.deepEqual([last!.error!.code, rest], ['PLUGIN_FAILED', []])
  })

  test('that cannot begin is refused with a status', async (t) => {
    const { db, remote, url } = await world(t, {
      late: declared({ stream: true, run: () => Promise.reject(new Error('no begin')) }),
      none: declared({
        stream: true,
        input: { size: { type: 'integer', optional: true } },
        run: () => 5,
      }),
      refuses: declared({
        stream: true,
        run: () => {
          throw new ConcordError('NOT_READY', 'not yet')
        },
      }),
    })
    for (const store of [db, remote]) {
      const late = await rejection(streamOf(store, 'late').next())
      assert.equal(late.message, 'plugin "sample": late failed: no begin')
      const error = await rejection(streamOf(store, 'none').next())
      assert.match(
        error.message,
        /^plugin "sample": none failed: run returned .*, expected an async iterable$/,
      )
      assert.equal((await rejection(streamOf(store, 'refuses').next())).code, 'NOT_READY')
    }
    assert.equal((await response(`${url}/none`)).resume().statusCode, 500)
    assert.equal((await response(`${url}/refuses`)).resume().statusCode, 503)
    assert.equal((await response(`${url}/none?wrong=1`)).resume().statusCode, 400)
  })
})

describe('the source of a stream ends', () => {
  const pauseAt = 2 // so that every reader waits for a record that does not come

  for (const where of ['db', 'remote'] as const) {
    test(`when its reader breaks, returns or aborts: ${where}`, async (t) => {
      const source = new Source({ pauseAt })
      const at = await world(t, { rows: source.operation })
      const store = at[where]
      for await (const _ of streamOf(store, 'rows')) break
      await until('the source has ended', () => source.ended === 1)

      const returned = streamOf(store, 'rows')
      assert.deepEqual(await take(returned, pauseAt), [0, 1])
      const waiting = [returned.next(), returned.next()]
      await returned.return!()
      assert.deepEqual(
        (await Promise.all(waiting)).map(({ done }) => done),
        [true, true],
      )
      await until('the source has ended', () => source.ended === 2)

      const caller = new AbortController()
      const aborted = streamOf(store, 'rows', { signal: caller.signal })
      await take(aborted, pauseAt)
      const refused = rejection(aborted.next())
      caller.abort()
      assert.ok((await refused) instanceof AbortError)
      await until('the source has ended', () => source.ended === 3)
    })

    test(`when the node closes, and its reader gets an error: ${where}`, async (t) => {
      const source = new Source({ pauseAt })
      const at = await world(t, { rows: source.operation })
      const [waits, rests] = [streamOf(at[where], 'rows'), streamOf(at[where], 'rows')]
      await take(waits, pauseAt)
      await take(rests, pauseAt)
      const refused = rejection(waits.next())
      await at.remote.get('k') // a later call, so that the node has received both reads
      await at.db.close()
      assert.equal((await refused).code, 'STOPPED')
      assert.match((await rejection(rests.next())).code!, /^(STOPPED|CONNECTION_LOST)$/)
      assert.equal(source.ended, 2)
    })
  }

  test('when the connection of its reader is lost', async (t) => {
    const source = new Source({ pauseAt })
    const { remote, url } = await world(t, { rows: source.operation })
    const rows = streamOf(remote, 'rows')
    await take(rows, pauseAt)
    const refused = rejection(rows.next())
    await remote.close()
    assert.equal((await refused).code, 'CONNECTION_LOST')
    await until('the source has ended', () => source.ended === 1)
    const answer = await response(`${url}/rows`)
    await take(rowsIn(answer), pauseAt)
    answer.destroy()
    await until('the source has ended', () => source.ended === 2)
  })

  test('over HTTP when the node closes, with the error in the last line', async (t) => {
    const source = new Source({ pauseAt })
    const { db, url } = await world(t, { rows: source.operation })
    const rows = rowsIn(await response(`${url}/rows`))
    await take(rows, pauseAt)
    const closed = db.close()
    assert.equal((await rows.next()).value.error.code, 'STOPPED')
    await closed
    assert.equal(source.ended, 1)
  })

  test('over HTTP when its reader exceeds the limit of streams, or sends only HEAD', async (t) => {
    let [begun, ended] = [0, 0]
    /** Unlike a generator, it also ends when no record was requested. */
    const rows = declared({
      stream: true,
      run: ({ signal }: OperationCall) => {
        begun++
        signal.addEventListener('abort', () => ended++)
        return new Source().rows(signal)
      },
    })
    const { url } = await world(t, { rows }, { streams: 2 })
    const answers = [await response(`${url}/rows`), await response(`${url}/rows`)]
    assert.equal((await response(`${url}/rows`)).resume().statusCode, 429)
    await until('the sources have ended', () => ended === 1)
    for (const answer of answers) answer.destroy()
    assert.equal((await fetch(`${url}/rows`, { method: 'HEAD' })).status, 200)
    await until('the sources have ended', () => ended === begun)
    assert.equal(begun, 4)
  })
})

describe('the pace of a stream', () => {
  test('is that of its reader: the node reads one page ahead and waits', async (t) => {
    const source = new Source()
    const { db, remote } = await world(t, { rows: source.operation })
    const here = streamOf(db, 'rows')
    await take(here, 5)
    assert.equal(source.asked, 5)
    await here.return!()

    source.asked = 0
    const there = streamOf(remote, 'rows')
    await take(there, 1)
    const settled = async (ask: () => Promise<unknown>): Promise<number> => {
      for (let seen = -1; seen !== source.asked;) {
        seen = source.asked
        for (let calls = 0; calls < 20; calls++) await ask()
      }
      return source.asked
    }
    const ahead = await settled(() => remote.get('k'))
    assert.ok(ahead >= 256 && ahead <= 2 * 256, `${ahead} records`)
    await there.return!()
  })

  test('is also that of its reader over HTTP: a connection takes what its buffers hold', async (t) => {
    const source = new Source({ bytes: 1024 * 1024 })
    const { db, url } = await world(t, { rows: source.operation })
    const answer = await response(`${url}/rows`)
    await once(answer, 'readable')
    for (let seen = -1; seen !== source.asked;) {
      seen = source.asked
      for (let calls = 0; calls < 50; calls++) await (await fetch(`${url}/kv/none`)).text()
    }
    assert.ok(source.asked < 32, `${source.asked} MiB`)
    assert.equal(await db.get('none'), undefined)
    answer.destroy()
    await until('the source has ended', () => source.ended === 1)
  })

  test('has no time limit: a reader that is slow with a page continues after it', async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] })
    const source = new Source()
    const { remote } = await world(t, { rows: source.operation })
    const rows = streamOf(remote, 'rows')
    await take(rows, 1)
    t.mock.timers.tick(3_600_000)
    assert.deepEqual(await take(rows, 1000), upTo(1001).slice(1))
    await rows.return!()
  })

  test('leaves time for other work, even if there is always a record', async (t) => {
    const { db, remote } = await world(t, { rows: new Source().operation })
    for (const store of [db, remote]) {
      let isDone = false
      const others = (async () => {
        for (let at = 0; at < 20; at++) await db.put('k', at)
        await new Promise((resolve) => void setImmediate(resolve))
        isDone = true
      })()
      let read = 0
      for await (const _ of streamOf(store, 'rows')) if (isDone || ++read > 5_000_000) break
      assert.ok(isDone, `${read} records, and nothing else`)
      await others
    }
  })
})
