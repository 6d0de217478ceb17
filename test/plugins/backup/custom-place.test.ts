// A storage of the application: its errors name it, and what it returns is checked.
import assert from 'node:assert/strict'
import { createReadStream } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { suite, test, type TestContext } from 'node:test'

import { withTimeouts } from '../../../plugins/backup/targets/timeouts.ts'
import type { BackupPlace } from '../../../plugins/backup/targets/place.ts'
import { pino } from 'pino'
import { type Concord, open } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { ManualClock } from '../../support/clock.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

async function opened(t: TestContext, place: unknown, logger = pino({ level: 'silent' })): Promise<Concord> {
  const db = await open({
    storage: 'memory',
    log: { logger },
    plugins: { backup: { place: place as () => BackupPlace } },
  })
  atEnd(t, () => db.close())
  return db
}

suite('an own storage for backups', () => {
  test('is named in errors, with the reason', async (t) => {
    const place = memoryPlace()
    const lines: string[] = []
    const logger = pino({ level: 'warn' }, { write: (line: string) => void lines.push(line) })
    const db = await opened(t, () => place, logger)
    const { name } = await db.backup.create()
    const refused = (): never => {
      throw new TypeError('fetch failed', { cause: new Error('connect ECONNREFUSED') })
    }
    const error = { code: 'STORAGE_FAILED', message: 'memory: fetch failed: connect ECONNREFUSED' }
    place.before = refused
    await assert.rejects(db.backup.create(), error)
    assert.match(lines.join(''), /ECONNREFUSED.*"msg":"no backup was created"/, 'the log says why')
    place.read = refused
    await assert.rejects(db.backup.restore({ name }), error)
    const [listed] = await db.backup.list()
    assert.equal(listed!.problem, error.message)
    place.list = async () => refused()
    await assert.rejects(db.backup.list(), error)
  })

  test('may yield empty chunks, as `final()` of a decipher does', async (t) => {
    const place = memoryPlace()
    const { read } = place
    place.read = async function* (name, range) {
      yield new Uint8Array()
      yield* read(name, range)
      yield new Uint8Array()
    }
    const db = await opened(t, () => place)
    const { name } = await db.backup.create()
    assert.equal((await db.backup.verify({ name })).problem, null)
  })

  test('is asked once for the content of each backup, until it has another one under the same name', async (t) => {
    const place = memoryPlace()
    const times = new Map<string, number>()
    const reads: string[] = []
    const { read, list } = place
    place.read = (name, range) => {
      reads.push(name)
      return read(name, range)
    }
    place.list = async () =>
      (await list()).map((file) => ({ ...file, modifiedMs: times.get(file.name) ?? file.modifiedMs }))
    const db = await opened(t, () => place)
    const made = [await db.backup.create(), await db.backup.create()]
    const first = await db.backup.list()
    assert.deepEqual(first, made.toReversed())
    reads.length = 0
    assert.deepEqual(await db.backup.list(), first)
    assert.deepEqual(reads, [])
    const { name, sizeBytes } = made[0]!
    place.files.set(name, Buffer.alloc(sizeBytes))
    times.set(name, 1)
    assert.equal((await db.backup.list()).filter(({ problem }) => problem !== null).length, 1)
    assert.deepEqual([...new Set(reads)], [name])
  })

  test('may take longer to list its files than other calls may take', async (t) => {
    const place = memoryPlace()
    const { list } = place
    const cluster = await testCluster({ nodes: 1, config: { plugins: { backup: { place: () => place } } } })
    atEnd(t, () => cluster.close())
    const [node] = cluster.nodes
    await cluster.settle(node!.db.backup.create())
    const slow = Promise.withResolvers<void>()
    place.list = async () => {
      await slow.promise
      return list()
    }
    const calls = [node!.db.backup.list(), node!.db.backup.cleanup({ keepCount: 1, keepDays: 0 })] as const
    await cluster.advance(60_000)
    slow.resolve()
    const [listed, cleaned] = await cluster.settle(Promise.all(calls))
    assert.deepEqual([listed.length, cleaned.removed], [1, []])
  })

  test('counts a backup that takes too long as failed, and not one that the caller has cancelled', async (t) => {
    const place = memoryPlace()
    const db = await opened(t, () => place)
    const failed = async (): Promise<unknown> =>
      ((await db.status()).reports['backup'] as { readonly failed: number }).failed
    /** Resolves when the run has ended, which may be after its call. */
    const nextIsMade = async (): Promise<void> => {
      place.before = () => undefined
      let error: NodeJS.ErrnoException | undefined
      do {
        error = await db.backup.create().then(
          () => undefined,
          (reason: Error) => reason,
        )
      } while (error?.code === 'CONFLICT')
      assert.equal(error, undefined)
    }
    const never = (signal: AbortSignal): Promise<void> =>
      new Promise((_resolve, reject) => {
        signal.addEventListener('abort', () => reject(signal.reason as Error))
      })
    const cancel = new AbortController()
    place.before = (_name, signal) => {
      setImmediate(() => cancel.abort())
      return never(signal)
    }
    await assert.rejects(db.backup.create({ signal: cancel.signal }), { name: 'AbortError' })
    await nextIsMade()
    assert.equal(await failed(), 0)
    place.before = (_name, signal) => never(signal)
    await assert.rejects(db.backup.create({ timeoutMs: 500 }), { code: 'TIMEOUT' })
    await nextIsMade()
    assert.equal(await failed(), 1)
  })

  test('that never responds fails each call at its deadline', async (t) => {
    const clock = new ManualClock()
    const never = (): Promise<never> => new Promise(() => undefined)
    const read = () => ({ [Symbol.asyncIterator]: () => ({ next: never, return: never }) })
    const { signal } = new AbortController()
    const place = withTimeouts(
      { name: 'stuck', list: never, read, write: never, remove: never },
      { clock, signal },
    )
    const file = join(await temporary(t), 'content')
    await writeFile(file, '')
    const calls = [place.list(), buffer(place.read('a')), place.write('a', file, signal), place.remove('a')]
    const failed = calls.map((call) =>
      assert.rejects(call, { code: 'STORAGE_FAILED', message: /^stuck: .* within 900000 ms$/ }),
    )
    await until('all calls have begun', () => clock.pending === calls.length)
    clock.tick(900_000)
    await Promise.all(failed)
  })

  test('whose stream fails after the node has closed does not end the process', async (t) => {
    const stream = createReadStream(join(await temporary(t), 'missing'))
    const lifetime = { clock: new ManualClock(), signal: AbortSignal.abort(new Error('closed')) }
    const place = withTimeouts({ ...memoryPlace(), read: () => stream }, lifetime)
    await assert.rejects(buffer(place.read('missing')), /closed/)
    await until('the stream is closed', () => stream.closed)
  })

  test('must list names, sizes and times', async (t) => {
    const odd = { ...memoryPlace(), list: async () => [{ name: 'a.backup', size: 5 }] }
    const db = await opened(t, () => odd)
    await assert.rejects(db.backup.list(), {
      code: 'STORAGE_FAILED',
      message: /^memory: list\(\) returned a file \{"name":"a\.backup"\}, expected name, sizeBytes and/,
    })
  })

  test('must be a function that returns all methods', async (t) => {
    const { remove: _, ...incomplete } = memoryPlace()
    const refusals = [
      [memoryPlace(), /place: expected a function that returns a place, found object/],
      [() => incomplete, /place: expected a place with the method remove, found none/],
      [() => ({ ...memoryPlace(), name: undefined }), /place: expected a place with a name, found none/],
    ] as const
    for (const [place, message] of refusals)
      await assert.rejects(opened(t, place), { code: 'CONFIG_INVALID', message })
  })
})
