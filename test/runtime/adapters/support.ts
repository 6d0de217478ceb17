/** What the tests of the adapters share. */
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import type { TestContext } from 'node:test'
import type { Express } from 'express'
import type { Store } from '../../../runtime/index.ts'
import { type ManualClock, stopSystemClock } from '../../support/clock.ts'
import { atEnd } from '../../support/node.ts'

/** Names that are no keys of the store as they are, or that look like the adapters' own keys. */
export const AWKWARD_NAMES: readonly string[] = [
  'x'.repeat(2000),
  `${'x'.repeat(2000)}y`,
  'é'.repeat(600),
  'lone\ud800',
  'lone\ud801',
  `#${'0'.repeat(64)}`,
  '#destroyed/a',
  '__proto__',
]

export async function keysOf(db: Store, prefix = ''): Promise<string[]> {
  return (await db.entries({ prefix }).toArray()).map(({ key }) => key)
}

/** Like `stopSystemClock`, and the libraries' memory stores follow it, because they read `Date.now`. */
export function stopAllClocks(t: TestContext): ManualClock {
  const clock = stopSystemClock(t)
  const startMs = Date.now()
  t.mock.method(Date, 'now', () => startMs + clock.nowMs)
  return clock
}

/** Serves `app` on a free port until the test ends, and returns its URL. */
export async function serve(t: TestContext, app: Express): Promise<string> {
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  atEnd(t, async () => {
    server.closeAllConnections()
    await server[Symbol.asyncDispose]()
  })
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Writes keys below `fill/` until not one more byte fits. */
export async function fillQuota(node: Store): Promise<void> {
  let count = 0
  await node.put('fill/last', '')
  for (const size of [500_000, 20_000, 1000, 1]) {
    while (await node.put(`fill/${count++}`, 'x'.repeat(size)).catch(() => false));
  }
  for (let size = 1; await node.put('fill/last', 'x'.repeat(size)).catch(() => false); size++);
}
