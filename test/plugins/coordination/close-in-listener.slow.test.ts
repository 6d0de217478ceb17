// An application may call `close()` when the signal of its lock aborts. That signal also aborts inside `close()`, and
// when the node fails.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import type { HeldLock } from '../../../plugins/coordination/index.ts'
import { type Config, connect, open, type Store } from '../../../runtime/index.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

type Closable = Store & { close(): Promise<void> }

const ttl = 3600
const configIn = (dir: string): Config => ({
  storage: { dir, fsync: 'never' },
  log: { level: 'silent' },
  shutdownMs: 60_000,
  plugins: { coordination: true },
})

const clientWith = (lazy: boolean) => async (dir: string, t: TestContext) => {
  await fileNode(t, dir, configIn(dir))
  return connect(dir, { lazy, shutdownMs: 60_000 })
}

const KINDS: Readonly<Record<string, (dir: string, t: TestContext) => Promise<Closable>>> = {
  'a node': (dir) => open(configIn(dir)),
  'a shared node': (dir) => open({ ...configIn(dir), shared: true }),
  'a node on a thread': (dir) => open({ ...configIn(dir), thread: true }),
  'a client': clientWith(false),
  'a lazy client': clientWith(true),
}

for (const [kind, openStore] of Object.entries(KINDS)) {
  test(`${kind} takes the last writes of a holder and a leader whose listeners close it again`, async (t) => {
    const db = await openStore(await temporary(t), t)
    atEnd(t, () => db.close())
    const works: Promise<void>[] = []
    const began = Promise.withResolvers<void>()
    const finish = async ({ name, signal, guard }: HeldLock): Promise<void> => {
      signal.addEventListener('abort', () => void db.close())
      await once(signal, 'abort')
      for (const step of [1, 2, 3]) await db.put(name, step, { guard })
    }
    const work = (lock: HeldLock): unknown => {
      if (works.push(finish(lock)) === 2) began.resolve()
      return works.at(-1)
    }
    const locked = assert.rejects(db.lock('holder', { ttl }, work), { code: 'LOCK_LOST' })
    await db.elect('leader', { ttl, onLeader: work })
    await began.promise
    await Promise.all([db.close(), locked, ...works])
  })
}

test('a listener that closes a shared store again leaves the other stores of the process open', async (t) => {
  const dir = await temporary(t)
  const config = { ...configIn(dir), shared: true }
  const [db, other] = [await fileNode(t, dir, config), await fileNode(t, dir, config)]
  const { signal } = await db.lock('job', { ttl })
  let again: Promise<void> | undefined
  signal.addEventListener('abort', () => void (again = db.close()))
  await db.close()
  await again
  assert.deepEqual(await other.locks.list(), [])
})

test('a node that fails stops once and reports its failure, although a listener closes it', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, configIn(dir))
  const reasons: string[] = []
  db.on('stopped', ({ reason }) => reasons.push(reason))
  const { signal } = await db.lock('job', { ttl })
  signal.addEventListener('abort', () => void db.close())
  const failure = { reason: 'failed', error: new Error('broken') } as const
  await (db as OpenNode)[CONTROL].stop(failure)
  await db.close()
  assert.deepEqual([await db.closed, reasons], [failure, ['failed']])
  await assert.rejects(db.get('a'), { code: 'STOPPED', cause: failure.error })
})
