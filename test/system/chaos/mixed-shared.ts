/** One `shared` node for processes and clients of another build and of this one, as during a reload and its rollback. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import type * as Concord from '../../../runtime/index.ts'
import { childEnvironment } from './process.ts'

const timeoutMs = 60_000

/** Increments the counter for each line of its input, and closes the store at the end of that. */
const WORKER = `
import { createInterface } from 'node:readline'
const { open } = await import(process.argv[1])
const db = await open(JSON.parse(process.argv[2]))
for await (const requestId of createInterface(process.stdin)) {
  await db.increment('count', { requestId })
  console.log(String(await db.get('count')))
}
await db.close()
`

/** Throws unless each build takes the node over from the other, after a close and after a crash, and every write counts once. */
export async function checkShared(from: string): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-upgrade-'))
  const entries = [from, join(import.meta.dirname, '../../..')].map(
    (build) => pathToFileURL(resolve(build, 'dist/runtime/index.js')).href,
  )
  const builds = await Promise.all(entries.map((entry) => import(entry) as Promise<typeof Concord>))
  const config = {
    shared: true,
    storage: { dir: join(dir, 'data') },
    plugins: { cache: true, coordination: true, 'event-stream': true },
    log: { level: 'error' },
    timeoutMs,
  } as const
  let count = 0
  const write = async (db: Concord.Store): Promise<void> => {
    await db.increment('count', { requestId: String(++count) })
    assert.equal(await db.get('count'), count)
  }
  function start(entry: string, thread: boolean) {
    const args = ['--input-type=module', '-e', WORKER, entry, JSON.stringify({ ...config, thread })]
    const child = spawn(process.execPath, args, {
      stdio: ['pipe', 'pipe', 'inherit'],
      env: childEnvironment(dir),
    })
    const exited = once(child, 'exit')
    const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
    return {
      async write(): Promise<void> {
        child.stdin.write(`${++count}\n`)
        assert.equal((await lines.next()).value, String(count))
      },
      async end(how: 'close' | 'crash'): Promise<void> {
        if (how === 'close') child.stdin.end()
        else child.kill('SIGKILL')
        assert.deepEqual(await exited, how === 'close' ? [0, null] : [null, 'SIGKILL'])
      },
    }
  }

  let owner = start(entries[0]!, false)
  await owner.write()
  const clients = await Promise.all(builds.map((build) => build.connect(config.storage.dir, { timeoutMs })))
  for (const [step, how] of (['close', 'close', 'crash', 'crash'] as const).entries()) {
    const at = (step + 1) % 2
    // Each build runs once with a thread.
    const next = start(entries[at]!, step === 1 || step === 2)
    await next.write()
    await owner.write()
    await owner.end(how)
    owner = next
    await owner.write()
    for (const client of clients) {
      await write(client)
      assert.equal((await client.status()).version, builds[at]!.version)
    }
  }
  for (const client of clients) await client.close()
  await owner.end('close')

  // Two copies of the package in one process, which open the directory at once.
  const copies = await Promise.all(builds.map((build) => build.open(config)))
  for (const db of copies) await write(db)
  if ((await copies[0]!.status()).version !== builds[0]!.version) copies.reverse()
  await copies[0]!.close()
  await write(copies[1]!)
  await copies[1]!.close()
  await rm(dir, { recursive: true })
}
