/**
 * An old, busy store, for faults that an empty store hides. Its history has reached `retainBytes`, it has been restarted
 * several times, and other keys are written throughout the test. Its last stop was so long that thousands of sessions
 * have expired, which it is still removing when it starts. All keys of the fixture begin with `aged/`.
 */
import { mock, type TestContext } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { type Config, type Store, open } from '../../runtime/index.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { type TestCluster, testCluster } from '../../runtime/testing/index.ts'

export const RETAIN_BYTES = 2 * 1024 * 1024
export const SESSIONS = 9000
/** One commit removes at most this many expired keys. It is small, so that the sessions take hundreds of commits. */
const BATCH = 20
const RESTARTS = 3
const STOPPED_MS = 3_600_000
const PAGE_BYTES = 32 * 1024

/** The config with which an aged store must be opened. A member that misses a snapshot has to install it. */
export const AGED = {
  limits: { batch: BATCH },
  snapshot: { keepBytes: 0 },
  plugins: { 'event-stream': { retainBytes: RETAIN_BYTES }, coordination: true, query: true },
} as const satisfies Config

/** Adds about this many bytes to the history. */
export async function addHistory(db: Store, bytes: number): Promise<void> {
  // A change records both its value and the previous one.
  for (let left = bytes; left > 0; left -= 2 * PAGE_BYTES)
    await db.put('aged/page', new Uint8Array(PAGE_BYTES))
}

const batchBelow = (prefix: string): { key: string; value: number }[] =>
  Array.from({ length: BATCH }, (_, n) => ({ key: `${prefix}/${n}`, value: n }))

/** Writes what the store gets between two restarts. */
async function useForOneRun(db: Store, run: number): Promise<void> {
  await addHistory(db, RETAIN_BYTES / 2)
  await db.cluster.snapshot()
  const batches = Array.from({ length: SESSIONS / RESTARTS / BATCH }, (_, n) =>
    batchBelow(`aged/sessions/${run}/${n}`),
  )
  await Promise.all(batches.map((batch) => db.putMany(batch, { ttl: STOPPED_MS / 2000 })))
}

/**
 * Keeps writing keys that expire at once. The returned function ends that, and rejects if a write has failed.
 *
 * @param pause is awaited between two writes.
 */
export function writeSteadily(db: Store, pause = (): Promise<void> => setTimeout(2)): () => Promise<void> {
  const stopping = new AbortController()
  const writing = (async () => {
    for (let n = 0; !stopping.signal.aborted; n++) {
      await db.put(`aged/steady/${n % 100}`, n, { ttl: 0.001 })
      await pause()
    }
  })()
  writing.catch(() => {})
  return () => {
    stopping.abort()
    return writing
  }
}

/** Leaves the data of an aged store in `dir`. Open it with `AGED`, and call `writeSteadily`. */
export async function ageDirectory(dir: string): Promise<void> {
  const past = mock.method(systemPorts.clock, 'wallMs', () => Date.now() - STOPPED_MS)
  try {
    for (let run = 0; run < RESTARTS; run++) {
      const db = await open({ ...AGED, storage: { dir, fsync: 'never' }, log: { level: 'silent' } })
      try {
        await useForOneRun(db, run)
      } finally {
        await db.close()
      }
    }
  } finally {
    past.mock.restore()
  }
}

/**
 * Starts an aged store as a simulated cluster of three nodes, which is closed with the test. Its disks are slow, so
 * removing the sessions takes longer than the default deadline of a call. The steady writes go to the leader, which the
 * test must leave running.
 *
 * @param beforeStop writes the test's own old data, just before the long stop.
 */
export async function agedCluster(
  t: TestContext,
  beforeStop?: (db: Store) => Promise<unknown>,
): Promise<TestCluster> {
  const cluster = await testCluster({ config: AGED })
  let stopWriting = (): Promise<void> => Promise.resolve()
  t.after(async () => {
    try {
      await stopWriting()
    } finally {
      await cluster.close()
    }
  })
  const names = cluster.nodes.map(({ name }) => name)
  for (let run = 1; run <= RESTARTS; run++) {
    const { db } = await cluster.leader()
    await useForOneRun(db, run)
    for (const node of cluster.nodes) if (node.db !== db) await node.db.cluster.snapshot()
    if (run === RESTARTS) await beforeStop?.(db)
    for (const name of names) cluster.crash(name)
    if (run === RESTARTS) await cluster.advance(STOPPED_MS)
    await Promise.all(names.map((name) => cluster.start(name)))
  }
  for (const name of names) cluster.slowDisk(name, 15)
  stopWriting = writeSteadily((await cluster.leader()).db, () => Promise.resolve())
  return cluster
}
