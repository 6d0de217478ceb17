/** The four promises of docs/clients.md, for every operation and method of the built-in plugins. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Config, Store } from '../../../runtime/index.ts'
import {
  type Breach,
  type Subject,
  checkClose,
  checkFullStore,
  checkOrder,
  checkStall,
  hasCode,
} from '../../../runtime/testing/conformance/call-promises.ts'
import { type SlowMotion, allowSlowMotion, useRealClock } from '../../support/clock.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { ADD_DATA, builtinSamples } from './call-samples.ts'

export const TOKEN = `sk_concord_${'c'.repeat(32)}`

type Closable = Store & { close(): Promise<void> }

export interface StoreKind {
  readonly name: string
  /** Whether the store waits for another program. Its tests run on the real clock, so a busy machine makes calls slow. */
  readonly isExternal?: boolean
  /**
   * Opens a new, empty store of this kind.
   *
   * @param configIn the config of a node that keeps its files in this folder.
   * @param keep closes what it gets at the end of the test.
   */
  open(
    configIn: (folder: string) => Config,
    keep: <T extends Closable>(opening: Promise<T>) => Promise<T>,
  ): Promise<Closable>
}

async function subjectOf(t: TestContext, kind: StoreKind, limits: Config['limits'] = {}): Promise<Subject> {
  const root = await temporary(t)
  const configIn = (folder: string): Config => ({
    storage: { dir: join(root, folder, 'data'), fsync: 'never' },
    log: { level: 'silent' },
    // The stall is tested on the real clock, on a machine that may be busy.
    timeoutMs: 60_000,
    // A `close()` that waits for a stream or a lock outlasts the test.
    shutdownMs: 600_000,
    limits,
    use: [join(import.meta.dirname, 'order-probe.ts')],
    plugins: {
      ...{ 'conformance-order': true },
      'audit-log': { dir: join(root, folder, 'audit') },
      auth: { bootstrapToken: TOKEN },
      backup: { dir: join(root, folder, 'backups') },
      cache: true,
      console: true,
      coordination: true,
      'event-stream': true,
      http: { port: 0 },
      query: true,
    },
  })
  const keep = async <T extends Closable>(opening: Promise<T>): Promise<T> => {
    const store = await opening
    atEnd(t, () => store.close())
    return store
  }
  const store = await keep(kind.open(configIn, keep))
  const db = store.with({ token: TOKEN })
  await until('the token exists', () => db.put('ready', true).catch(() => undefined))
  return { name: kind.name, db, close: () => store.close() }
}

/**
 * After its start, each member's audit log writes a few records, and its report is the last of them. `checkOrder` would
 * take such a write for that of a call.
 */
async function auditLogsHaveReported(db: Store): Promise<void> {
  await until('the audit log of each member has reported', async () => {
    const { members, reports } = await db.status()
    const reported = (reports['audit-log'] as { readonly members: object }).members
    return Object.keys(reported).length === members.length
  })
}

const assertKept = (breaches: readonly Breach[]): void =>
  assert.deepEqual(
    breaches.map(({ message }) => message),
    [],
  )

export function promiseTests(kinds: readonly StoreKind[]): void {
  test('a stall delays every call, and fails none', async (t) => {
    const opening = kinds.map((kind) => subjectOf(t, kind))
    // Everything that has opened is closed, also after a failure.
    await Promise.allSettled(opening)
    const subjects = await Promise.all(opening)
    useRealClock(t)
    assertKept(await checkStall(subjects, await builtinSamples()))
  })

  for (const kind of kinds) {
    test(`close() finishes every call that was made before it: ${kind.name}`, async (t) => {
      assertKept(await checkClose(() => subjectOf(t, kind), await builtinSamples()))
    })

    test(`every write keeps its order, and a full store refuses only new data: ${kind.name}`, async (t) => {
      // After 15 s, the plugin `auth` records the token's use, which would look like a late write of a call.
      const slowly: SlowMotion = kind.isExternal ? allowSlowMotion(t) : (work) => work()
      const subject = await subjectOf(t, kind, { memoryBytes: 2 ** 20 })
      await auditLogsHaveReported(subject.db)
      const samples = await builtinSamples()
      assertKept(await slowly(() => checkOrder(subject, samples)))
      const refused = await checkFullStore(subject, samples)
      assertKept(
        refused.filter(({ call, error }) => !(ADD_DATA.includes(call) && hasCode(error, 'MEMORY_FULL'))),
      )
    })
  }
}
