/** Nodes to measure, in directories of their own that are deleted when the nodes close. */
import { rmSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Concord, type Config, open } from '../runtime/index.ts'
import { onEarlyExit } from './cleanup.ts'
import type { Conditions } from './measure.ts'

export type Durable = Conditions['durable']

export interface OpenStore extends AsyncDisposable {
  readonly db: Concord
  /** The data directory, unless the store is in memory. */
  readonly dir: string
}

export async function temporaryDirectory(): Promise<AsyncDisposable & { readonly dir: string }> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-bench-'))
  // A server that has just been killed may still add a file.
  const options = { recursive: true, force: true, maxRetries: 5 }
  const forget = onEarlyExit(() => rmSync(dir, options))
  return { dir, [Symbol.asyncDispose]: () => rm(dir, options).finally(forget) }
}

export async function openStore(durable: Durable, config: Config = {}): Promise<OpenStore> {
  const home = await temporaryDirectory()
  const fsync = durable === 'fsync' ? 'always' : 'never'
  const dir = join(home.dir, 'data')
  const storage = durable === 'memory' ? 'memory' : { dir, fsync }
  const db = await open({ storage, log: { level: 'silent' }, ...config } as Config)
  await db.ready()
  const close = async (): Promise<void> => {
    await db.close()
    await home[Symbol.asyncDispose]()
  }
  return { db, dir, [Symbol.asyncDispose]: close }
}
