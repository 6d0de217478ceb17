/**
 * One part of the suite `sizing`, in its own process: `node --expose-gc child.ts TASK DIR KEYS BYTES`, over IPC.
 * Values are random text, one byte per character.
 */
import { strict as assert } from 'node:assert'
import { randomBytes } from 'node:crypto'
import { subscribe } from 'node:diagnostics_channel'
import { globSync, statSync } from 'node:fs'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { type Concord, open } from '../../runtime/index.ts'
import { residentBytes } from '../memory.ts'
import { writtenBytes } from '../single/usage.ts'

const BATCH_BYTES = 500_000
const CALLERS = 256
const LOOK_MS = 200
const IDLE_MS = 5000
const MEMBERS = { n1: '127.0.0.1:14101', n2: '127.0.0.1:14102', n3: '127.0.0.1:14103' }
const SETTINGS = { log: { level: 'silent' }, timeoutMs: 60_000 } as const

const [task, dir = '', keysText, bytesText] = process.argv.slice(2)
const [keys, bytes] = [Number(keysText), Number(bytesText)]

const keyOf = (i: number): string => `session:${String(i).padStart(10, '0')}`
const newValue = (): string => randomBytes(bytes / 2).toString('hex')
const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** The current size of the files; a file that is deleted meanwhile counts as 0. */
const onDiskBytes = (): number =>
  globSync('**/*', { cwd: dir }).reduce((sum, name) => {
    const found = statSync(join(dir, name), { throwIfNoEntry: false })
    return sum + (found?.isFile() === true ? found.blocks * 512 : 0)
  }, 0)

async function highest(of: () => number, during: () => Promise<void>): Promise<number> {
  let found = 0
  const timer = setInterval(() => (found = Math.max(found, of())), LOOK_MS)
  await during()
  clearInterval(timer)
  return Math.max(found, of())
}

/** Puts by this many callers at once, over all keys repeatedly. */
async function putEach(db: Concord, count: number, callers: number): Promise<void> {
  let next = 0
  const caller = async (): Promise<void> => {
    while (next < count) assert((await db.put(keyOf(next++ % keys), newValue())).revision > 0)
  }
  await Promise.all(Array.from({ length: callers }, caller))
}

const openHere = (): Promise<Concord> => open({ storage: { dir }, ...SETTINGS })

async function load(): Promise<object> {
  const db = await openHere()
  const size = Math.max(1, Math.min(500, Math.floor(BATCH_BYTES / bytes)))
  const diskBytes = await highest(onDiskBytes, async () => {
    for (let at = 0; at < keys; at += size) {
      const items = Array.from({ length: Math.min(size, keys - at) }, (_, i) => keyOf(at + i))
      await db.putMany(items.map((key) => ({ key, value: newValue() })))
    }
    await db.cluster.snapshot()
  })
  const memoryBytes = residentBytes()
  await db.close()
  return { memoryBytes, diskBytes }
}

async function restart(): Promise<object> {
  const db = await openHere()
  await db.ready()
  assert.equal((await db.status()).keys, keys)
  const memoryBytes = residentBytes()
  await db.close()
  return { memoryBytes }
}

/** The first round creates the files of the log, which are reused afterwards. */
async function write(): Promise<object> {
  const db = await openHere()
  let writtenPerPut = 0
  let memoryBytes = 0
  const diskBytes = await highest(onDiskBytes, async () => {
    await putEach(db, keys, CALLERS)
    const before = writtenBytes()
    memoryBytes = await highest(
      () => process.memoryUsage.rss(),
      () => putEach(db, 3 * keys, CALLERS),
    )
    writtenPerPut = (writtenBytes() - before) / (3 * keys)
  })
  await db.close()
  return { writtenPerPut, memoryBytes, diskBytes }
}

/** Three nodes in this process: counts everything that is sent over their connections, including TLS. */
async function talk(): Promise<object> {
  const sockets: Socket[] = []
  subscribe('net.server.socket', (message) => sockets.push((message as { readonly socket: Socket }).socket))
  const sent = (): number => sockets.reduce((sum, each) => sum + each.bytesRead + each.bytesWritten, 0)
  const nodes = await Promise.all(
    Object.entries(MEMBERS).map(([id, listen]) =>
      open({
        node: { id },
        storage: { dir: join(dir, id) },
        cluster: { name: 'sizing', members: MEMBERS, listen, secret: 'of a benchmark alone' },
        ...SETTINGS,
      }),
    ),
  )
  await Promise.all(nodes.map((node) => node.ready()))
  const roles = await Promise.all(nodes.map(async (node) => (await node.status()).role))
  const leading = nodes[roles.indexOf('leader')]
  assert(leading, 'a leader')
  const perPut = async (count: number, callers: number): Promise<number> => {
    const before = sent()
    await putEach(leading, count, callers)
    return (sent() - before) / count
  }
  const idleFrom = sent()
  await pause(IDLE_MS)
  const idlePerSecond = ((sent() - idleFrom) * 1000) / IDLE_MS
  const sentPerPut = await perPut(keys, CALLERS)
  const sentPerLonePut = await perPut(Math.ceil(keys / 100), 1)
  await Promise.all(nodes.map((node) => node.close()))
  return { idlePerSecond, sentPerPut, sentPerLonePut }
}

const tasks = { load, restart, write, talk }
const report = await tasks[task as keyof typeof tasks]()
process.send?.(report, () => process.disconnect?.())
