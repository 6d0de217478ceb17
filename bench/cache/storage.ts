/**
 * What a cached byte costs on the disk and on PostgreSQL, with the defaults of both. New items of 64 KiB pass through a full
 * cache. Each snapshot writes the whole cache again, so the cost depends on the budget. Needs Linux, for the figures of /proc.
 */
import { globSync, statSync } from 'node:fs'
import { type Config, open, type Store } from '../../runtime/index.ts'
import { versionOfPostgres } from '../environment.ts'
import { expect } from '../measure.ts'
import { skipped } from '../peers/peer.ts'
import { sizeOfTables, startServer } from '../postgres/server.ts'
import { bytesWrittenBy } from '../single/usage.ts'
import { temporaryDirectory } from '../stores.ts'
import type { Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'

interface Storage {
  readonly db: Store
  /** The names of the two figures. */
  readonly titles: readonly [written: string, size: string]
  writtenBytes(): Promise<number> | number
  sizeBytes(): Promise<number> | number
}

const MIB = 2 ** 20
/** Each writes one item of a batch of 1 MiB. */
const CALLERS = 16
const MIB_PER_SAMPLE = 4
/** In MiB. `passed` is a multiple of the default of `snapshot.logBytes`. */
const SIZES = { budgets: [32, 256], passed: 128 }
const QUICK_SIZES = { budgets: [4], passed: 4 }

export const storageCosts: Suite = async ({ quick }, say) => {
  const { budgets, passed } = quick ? QUICK_SIZES : SIZES
  const facts: Record<string, number> = {}
  for (const start of [onDisk, onPostgres]) {
    for (const budget of budgets) {
      await using stack = new AsyncDisposableStack()
      const plugins = { cache: { maxBytes: budget * MIB } }
      const storage = await start(stack, { plugins, timeoutMs: 120_000, log: { level: 'silent' } })
      if (storage === undefined) break
      const [written, size] = storage.titles
      say(`${written}, with a budget of ${budget} MiB`)
      await pass(storage, 'first', budget)
      const before = await storage.writtenBytes()
      const largest = await pass(storage, 'later', passed)
      facts[`${budget} MiB: ${written} per cached byte`] =
        ((await storage.writtenBytes()) - before) / (passed * MIB)
      facts[`${budget} MiB: ${size}, MiB`] = largest / MIB
    }
  }
  return { measured: [], ratios: [], facts }
}

/** Caches this many MiB under new keys. Resolves with the largest size of the storage meanwhile. */
async function pass(storage: Storage, prefix: string, mebibytes: number): Promise<number> {
  const cache = storage.db.cache('pages')
  const values = randomStrings(MIB / CALLERS)
  let [largest, count] = [0, 0]
  const set = (): Promise<boolean> => cache.set(`${prefix}/${++count}`, pick(values, count))
  for (let batch = 1; batch <= mebibytes; batch++) {
    const stored = await Promise.all(Array.from({ length: CALLERS }, set))
    expect(stored.every(Boolean), 'set', stored)
    if (batch % MIB_PER_SAMPLE === 0) largest = Math.max(largest, await storage.sizeBytes())
  }
  return largest
}

async function onDisk(stack: AsyncDisposableStack, config: Config): Promise<Storage | undefined> {
  if (process.platform !== 'linux') return skipped("the cache's writes to the disk", 'they need Linux')
  const { dir } = stack.use(await temporaryDirectory())
  return {
    db: stack.use(await open({ ...config, storage: { dir } })),
    titles: ['bytes written to the disk', 'largest data directory'],
    writtenBytes: () => bytesWrittenBy(process.pid),
    sizeBytes: () =>
      globSync(`${dir}/**`).reduce(
        (sum, file) => sum + (statSync(file, { throwIfNoEntry: false })?.size ?? 0),
        0,
      ),
  }
}

async function onPostgres(stack: AsyncDisposableStack, config: Config): Promise<Storage | undefined> {
  if (versionOfPostgres() === undefined) return skipped('PostgreSQL', 'postgres is not installed')
  const server = await startServer(stack)
  const position = `select (pg_current_wal_insert_lsn() - '0/0')::float8 as bytes`
  return {
    db: stack.use(await open({ ...config, storage: { postgres: { url: server.url } } })),
    titles: ["bytes of PostgreSQL's WAL", 'largest size of its tables'],
    writtenBytes: async () => (await server.query<{ bytes: number }>(position))[0]!.bytes,
    sizeBytes: () => sizeOfTables(server),
  }
}
