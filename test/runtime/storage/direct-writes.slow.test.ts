// Which nodes write their log on their own event loop, and when they leave it to the disk thread.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { pathToFileURL } from 'node:url'
import { type Remote, connect } from '../../../runtime/index.ts'
import { addresses } from '../../support/local-cluster.ts'
import { cleanEnvironment, startNode } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/**
 * Notes the size of each write to a segment in the file `writes`. The disk thread loads no such module, so these are the writes
 * on an event loop. The file `fault` makes them slow, or fail.
 *
 * A failure begins with the write of a put. The log also writes by itself, for example its commit index after a short pause.
 * If that write failed, the node would stop between two puts, and no put would get the error.
 *
 * The node's clock runs at a tenth of its speed, so that writes by the disk thread count as fast on a loaded machine, too.
 * A slow write of 3 s appears to take 300 ms.
 */
const SPY = `
import fs from 'node:fs'
const now = performance.now.bind(performance)
performance.now = () => now() / 10
const { writeSync } = fs
let hasFailed = false
fs.writeSync = (...call) => {
  if (call.length < 5 || typeof call[4] !== 'number') return writeSync(...call)
  const fault = fs.existsSync('fault') && fs.readFileSync('fault', 'utf8')
  hasFailed ||= fault === 'EIO' && call[1].subarray(0, call[3]).includes('key/')
  if (fault === 'EIO' && !hasFailed) return writeSync(...call)
  fs.appendFileSync('writes', call[3] + '\\n')
  if (fault === 'slow') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3000)
  if (hasFailed) throw Object.assign(new Error('EIO: i/o error, write'), { code: 'EIO' })
  return writeSync(...call)
}
`
const ENTRY = new URL('../../../dist/runtime/index.js', import.meta.url).href
const APPLICATION = `import('${ENTRY}').then(({ open }) => open()).then(() => process.stdin.resume() && console.log('open'))`

interface Spied {
  readonly cwd: string
  readonly db: Remote
  /** The sizes of the writes on an event loop so far. */
  readonly writes: () => number[]
  readonly kill: () => Promise<unknown>
}

/** Without an fsync for each write, every disk is fast. */
async function spied(t: TestContext, by: 'start' | 'open', config: object = {}): Promise<Spied> {
  const cwd = await temporary(t)
  const storage = { dir: 'data', fsync: 'interval' }
  writeFileSync(join(cwd, 'concord.config.json'), JSON.stringify({ storage, timeoutMs: 60_000, ...config }))
  writeFileSync(join(cwd, 'spy.mjs'), SPY)
  writeFileSync(join(cwd, 'writes'), '')
  const env = { NODE_OPTIONS: `--import=${pathToFileURL(join(cwd, 'spy.mjs')).href}` }
  const child =
    by === 'start'
      ? (await startNode(t, cwd, [], env)).child
      : spawn(process.execPath, ['-e', APPLICATION], { cwd, env: cleanEnvironment(env) })
  const ended = once(child, 'exit')
  const kill = (): Promise<unknown> => (child.kill('SIGKILL'), ended)
  atEnd(t, kill)
  if (by === 'open') await Promise.race([once(child.stdout!, 'data'), ended])
  const db = await connect(join(cwd, 'data'))
  atEnd(t, () => db.close())
  const writes = (): number[] =>
    readFileSync(join(cwd, 'writes'), 'utf8').split('\n').slice(0, -1).map(Number)
  return { cwd, db, writes, kill }
}

async function putSome(db: Remote, count: number): Promise<void> {
  for (let at = 0; at < count; at++) await db.put(`key/${at}`, at)
}

/** Writes until the node has made one more write on its event loop. */
async function untilDirect({ db, writes }: Spied): Promise<void> {
  const before = writes().length
  await until('the node writes on its event loop', async () => {
    await putSome(db, 20)
    return writes().length > before
  })
}

test('concord start writes small batches itself, and they survive a kill', async (t) => {
  const node = await spied(t, 'start')
  await putSome(node.db, 5)
  assert.deepEqual(node.writes(), [], 'the disk is not known to be fast yet')
  await untilDirect(node)
  await node.db.put('large', 'x'.repeat(5000))
  await putSome(node.db, 100)
  assert.ok(node.writes().every((bytes) => bytes <= 4096))
  await node.kill()
  await startNode(t, node.cwd)
  const db = await connect(join(node.cwd, 'data'))
  atEnd(t, () => db.close())
  for (let at = 0; at < 100; at++) assert.equal(await db.get(`key/${at}`), at)
  assert.equal(await db.get('large'), 'x'.repeat(5000))
})

test('small batches are also written directly to a segment that a large value has begun', async (t) => {
  const node = await spied(t, 'start')
  // The first segment has 1 MiB.
  for (const key of ['fits', 'does not fit']) await node.db.put(key, randomBytes(700_000))
  await untilDirect(node)
  const segments = readdirSync(join(node.cwd, 'data', 'log')).filter((name) => name.startsWith('segment-'))
  assert.equal(segments.length, 2)
})

test('after a slow write the disk thread takes over, until the disk has been fast for a while', async (t) => {
  const node = await spied(t, 'start', { shared: true })
  writeFileSync(join(node.cwd, 'fault'), 'slow')
  await until('a slow write', async () => {
    for (let at = 0; at < 50 && node.writes().length === 0; at++) await node.db.put('key', at)
    return node.writes().length > 0
  })
  await putSome(node.db, 15)
  assert.equal(node.writes().length, 1)
  rmSync(join(node.cwd, 'fault'))
  await untilDirect(node)
})

test('a write that fails on the event loop fails the storage', async (t) => {
  const node = await spied(t, 'start')
  writeFileSync(join(node.cwd, 'fault'), 'EIO')
  const failure = await until('a put fails', () => putSome(node.db, 50).catch((error: Error) => error))
  assert.match(String(failure), /EIO/)
  assert.equal(node.writes().length, 1)
})

for (const shared of [false, true]) {
  test(`a node on its own thread writes small batches itself (shared: ${shared})`, async (t) => {
    await untilDirect(await spied(t, 'open', { thread: true, shared }))
  })

  test(`a node never writes on the thread of its application (shared: ${shared})`, async (t) => {
    const { db, writes } = await spied(t, 'open', { shared })
    await putSome(db, 300)
    assert.deepEqual(writes(), [])
  })
}

test('a member never writes on its event loop, not even while it is the only one', async (t) => {
  const members = await addresses(['a'])
  const cluster = { name: 'one', listen: members['a'], members }
  const { db, writes } = await spied(t, 'start', { node: { id: 'a' }, cluster })
  await putSome(db, 300)
  assert.deepEqual(writes(), [])
})
