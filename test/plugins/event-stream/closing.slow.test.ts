/** How loops end when the application closes its own store, on every kind of store. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Config, connect, open, type Store } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'

type Closable = Store & { close(): Promise<void> }

async function opened(t: TestContext, dir: string, config: Config = {}): Promise<Closable> {
  const plugins = { 'event-stream': true }
  const db = await open({
    storage: { dir, fsync: 'never' },
    timeoutMs: 60_000,
    log: { level: 'silent' },
    plugins,
    ...config,
  })
  atEnd(t, () => db.close())
  return db
}

async function connected(t: TestContext, dir: string, lazy: boolean): Promise<Closable> {
  await opened(t, dir)
  const db = await connect(dir, { lazy, timeoutMs: 60_000 })
  atEnd(t, () => db.close())
  return db
}

const STORES: Record<string, (t: TestContext, dir: string) => Promise<Closable>> = {
  'a node': (t, dir) => opened(t, dir),
  'a shared store': (t, dir) => opened(t, dir, { shared: true }),
  'a store on a thread': (t, dir) => opened(t, dir, { thread: true }),
  'a client': (t, dir) => connected(t, dir, false),
  'a lazy client': (t, dir) => connected(t, dir, true),
}

async function readAll(stream: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of stream);
}

for (const [kind, storeIn] of Object.entries(STORES)) {
  test(`closing ${kind} ends its watches quietly, but not a loop over entries`, async (t) => {
    const db = await storeIn(t, await temporary(t))
    const early = readAll(db.watch())
    await db.putMany(Array.from({ length: 300 }, (_, at) => ({ key: `k${at}`, value: 'x'.repeat(20_000) })))
    const [waiting, inSnapshot, unread] = [db.watch(), db.watch({ snapshot: true }), db.watch()]
    const entries = db.entries()
    await Promise.all([waiting.next(), inSnapshot.next(), entries.next()])
    const loops = [early, readAll(waiting), readAll(db.with({ timeoutMs: 60_000 }).watch())]
    await db.close()
    await Promise.all([...loops, readAll(inSnapshot), readAll(unread)])
    await assert.rejects(readAll(entries), { code: /STOPPED|CONNECTION_LOST/ })
    await fails(readAll(db.watch()), 'STOPPED')
  })
}
