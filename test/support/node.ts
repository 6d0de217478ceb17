/** Nodes for the tests of the store: in a temporary directory, or without a disk. */
import { existsSync, readdirSync, rmSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { CONTROL } from '../../engine/calls/store/internal.ts'
import type { Store } from '../../engine/plugin.ts'
import type { OpenNode } from '../../runtime/lifecycle/embedded-node.ts'
import { type Concord, type Config, open } from '../../runtime/index.ts'
import { TIMEOUT_BY_CLOCK } from './deadlines.ts'

const endings = new WeakMap<TestContext, (() => Promise<unknown>)[]>()

/** Runs at the end of the test, latest first: nodes close before their directories are removed. */
export function atEnd(t: TestContext, end: () => Promise<unknown>): void {
  const known = endings.get(t)
  if (known !== undefined) {
    known.push(end)
    return
  }
  const list = [end]
  endings.set(t, list)
  t.after(async () => {
    for (const each of list.reverse()) await each()
    // node:test keeps `t`, and so would keep what these functions have closed.
    list.length = 0
  })
}

/** Directories that were removed at the end of their test. */
const removed = new Set<string>()

// A thread or node that still writes after its end creates its directory again: name the files, which show whose it is.
process.once('exit', () => {
  for (const dir of removed) {
    if (!existsSync(dir)) continue
    const files = readdirSync(dir, { recursive: true, encoding: 'utf8' })
    console.error(`${dir} was created again after its test: ${files.join(', ')}`)
    process.exitCode = 1
    rmSync(dir, { recursive: true, force: true })
  }
})

/** A directory that is removed at the end of the test. */
export async function temporary(t: TestContext): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-test-'))
  // A node that was given little time to close may still write its last file.
  atEnd(t, async () => {
    await rm(dir, { recursive: true, force: true, maxRetries: 10 })
    removed.add(dir)
  })
  return dir
}

const ORDINARY: Config = { log: { level: 'silent' }, ...TIMEOUT_BY_CLOCK }

/** A node without a disk, closed with the test. */
export async function memoryNode(t: TestContext, config: Config = {}): Promise<Concord> {
  const db = await open({ ...ORDINARY, storage: 'memory', ...config })
  atEnd(t, () => db.close())
  return db
}

/** A node on files in `dir`, closed by its caller or at the end of the test. */
export async function fileNode(t: TestContext, dir: string, config: Config = {}): Promise<Concord> {
  const db = await open({ ...ORDINARY, storage: { dir: join(dir, 'data') }, ...config })
  atEnd(t, () => db.close())
  return db
}

/** A store of this node whose writes do not wait for the operations that the application has called before. */
export const anotherCaller = (db: Concord): Store => (db as unknown as OpenNode)[CONTROL].forPlugins
