// The last voter closes while its place for backups fails, or does not answer.
import assert from 'node:assert/strict'
import { rm, writeFile } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'

import { type Closed, type Config, open } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { SECRET, addresses, localCluster } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { type MemoryPlace, kindsIn, memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

const SAVED: Closed = { reason: 'closed', keptVote: 'noSuccessor' }

interface Stop {
  readonly closed: Closed
  /** The extensions of the files in the place. */
  readonly kinds: string[]
  /** The warnings and errors about the last backup and its mark, each as its level and the message of its error. */
  readonly logged: string[]
  /** What an empty instance then reads. */
  readonly restored: () => Promise<unknown>
}

/** Stops the only instance of a cluster after a write. */
async function stopWith(t: TestContext, before: MemoryPlace['before']): Promise<Stop> {
  const place = memoryPlace()
  const logged: string[] = []
  const write = (line: string): void => {
    const { level, msg, err } = JSON.parse(line) as { level: number; msg: string; err?: Error }
    if (err !== undefined && /last (backup|voter)/.test(msg))
      logged.push(`${pino.levels.labels[level]} ${err.message}`)
  }
  const plugins = { autopilot: { leaveMs: 100 }, backup: { place: () => place } }
  const config = {
    plugins,
    pluginTimeoutMs: 20_000,
    shutdownMs: 50,
    log: { logger: pino({ level: 'warn' }, { write }) },
  }
  const cluster = await testCluster({ nodes: 1, discovery: true, config })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  await db.put('order', 'paid')
  await cluster.until(() => place.files.size > 0)
  place.before = before
  const { closed } = db
  await cluster.stop('n1')
  cluster.remove('n1')
  return {
    closed: await closed,
    kinds: kindsIn(place),
    logged,
    restored: async () => (await cluster.start('empty')).db.get('order'),
  }
}

test('the last backup and its mark are retried, and each distinct failure is logged once', async (t) => {
  const answers = ['503', '503', '403', '503', 'ok', '500', '500']
  const stop = await stopWith(t, (name) => {
    const answer = answers.shift() ?? 'ok'
    if (answer !== 'ok') throw new Error(`${answer} for ${name}`)
  })
  assert.deepEqual(stop.closed, SAVED)
  assert.deepEqual(stop.kinds, ['.backup', '.ended'])
  assert.deepEqual(
    stop.logged.map((line) => line.split(' for ')[0]),
    ['warn memory: 503', 'warn memory: 403', 'warn memory: 500'],
  )
  assert.equal(await stop.restored(), 'paid')
})

test('db.closed has the reason if the last backup fails for good', async (t) => {
  const { closed, kinds, logged } = await stopWith(t, () => Promise.reject(new Error('access denied')))
  assert.equal(closed.reason, 'closed')
  assert.match(closed.unsaved?.message ?? '', /access denied/)
  assert.deepEqual(kinds, [])
  assert.deepEqual(
    logged.map((line) => line.split(' ')[0]),
    ['warn', 'error'],
  )
})

test('a mark that fails for good neither repeats the backup, nor leaves writes unsaved', async (t) => {
  const stop = await stopWith(t, (name) => {
    if (extname(name) === '.ended') throw new Error('access denied')
  })
  assert.deepEqual(stop.closed, SAVED)
  assert.deepEqual(stop.kinds, ['.backup'])
  assert.match(stop.logged.at(-1)!, /^error .*access denied/)
})

/** On a real node: in simulated time, a call that hangs soon reaches the time limit of its place. */
async function assertSavedDespite(t: TestContext, before: MemoryPlace['before']): Promise<void> {
  const place = memoryPlace()
  const plugins = { autopilot: { leaveMs: 100 }, backup: { place: () => place } }
  const cluster = await localCluster(t, ['a'], { plugins, shutdownMs: 50, pluginTimeoutMs: 4000 })
  const db = await cluster.start('a')
  await db.put('order', 'paid')
  place.before = before
  await db.close()
  assert.deepEqual(await db.closed, SAVED)
  assert.deepEqual(kindsIn(place), ['.backup', '.ended'])
}

test('a backup and a mark that get no answer are sent again, and then aborted', async (t) => {
  const hanging = new Map<string, AbortSignal>()
  const hangOnce: MemoryPlace['before'] = (name, signal) => {
    if (hanging.has(extname(name))) return undefined
    hanging.set(extname(name), signal)
    return new Promise<never>(() => undefined)
  }
  await assertSavedDespite(t, hangOnce)
  assert.ok([...hanging.values()].every(({ aborted }) => aborted))
})

test('a slow backup is not given up for the attempt that has begun beside it', async (t) => {
  const second = Promise.withResolvers<void>()
  let backups = 0
  const slowly: MemoryPlace['before'] = (name) => {
    if (extname(name) !== '.backup') return undefined
    if (++backups === 1) return second.promise
    second.resolve()
    return new Promise<never>(() => undefined)
  }
  await assertSavedDespite(t, slowly)
})

const MODES: Pick<Config, 'shared' | 'thread'>[] = [
  {},
  { shared: true },
  { thread: true },
  { shared: true, thread: true },
]
for (const mode of MODES) {
  test(`db.closed says that writes are unsaved with ${JSON.stringify(mode)}`, async (t) => {
    const root = await temporary(t)
    const dir = join(root, 'backups')
    const members = await addresses(['a'])
    const db = await open({
      node: { id: 'a' },
      storage: { dir: join(root, 'data') },
      cluster: { name: 'test', members, secret: SECRET, listen: members['a'] },
      log: { level: 'silent' },
      plugins: { autopilot: { leaveMs: 100 }, backup: { dir } },
      shutdownMs: 50,
      pluginTimeoutMs: 1000,
      ...mode,
    })
    atEnd(t, () => db.close())
    await db.put('order', 'paid')
    await rm(dir, { recursive: true, force: true })
    await writeFile(dir, 'not a directory')
    await db.close()
    const { reason, error, unsaved } = await db.closed
    assert.deepEqual([reason, error], ['closed', undefined])
    assert.ok(unsaved instanceof Error)
    assert.ok(unsaved.message.includes(dir), unsaved.message)
  })
}
