// `open({ thread: true })` beside an application that blocks, with `shared`, and in processes of its own.
// test/system/packaging has a process that ends without `close`, and a bundle.

import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate as nextPass } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Config, OwnedNode } from '../../../runtime/index.ts'
import { addresses } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { ENTRY, PROBE, type Probed, open } from './built.ts'
import { useRealClock } from '../../support/clock.ts'

const BASE = { timeoutMs: 60_000, log: { level: 'silent' } } as const satisfies Config
const PROBED = { ...BASE, use: [PROBE], plugins: { probe: true } } as Config

const block = (ms: number): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)

async function run(code: string, ...flags: string[]): Promise<{ stdout: string; stderr: string }> {
  const program = `const { open } = await import('${ENTRY}')\n${code}`
  return promisify(execFile)(process.execPath, [...flags, '--input-type=module', '-e', program], {
    timeout: 120_000,
  })
}

test('while the application blocks, its leader commits the writes of another member, and answers wait for it', async (t) => {
  useRealClock(t)
  const dir = await temporary(t)
  const members = await addresses(['n1', 'n2'])
  const [n1, n2] = await Promise.all(
    Object.keys(members).map(async (id) => {
      const db = await open({
        ...BASE,
        node: { id },
        storage: { dir: join(dir, id), fsync: 'never' },
        cluster: { name: 'test', members, listen: members[id] },
        plugins: { 'event-stream': true },
        shutdownMs: 600,
        thread: true,
      })
      atEnd(t, () => db.close())
      return db
    }),
  )
  await Promise.all([n1!.ready(), n2!.ready()])
  const [leader, followerId] = (await n1!.status()).role === 'leader' ? [n1!, 'n2'] : [n2!, 'n1']
  const watch = leader.watch({ key: 'other' })
  const change = until('the watch has the put', async () => (await watch.next()).value?.changes[0])
  // Longer than the longest election timeout.
  const deadlineMs = 3000
  const own = leader.put('own', 1, { timeoutMs: deadlineMs })
  await nextPass()

  // A synchronous child process blocks this thread, and with it the applications of both members.
  const program = `const { connect } = await import('${ENTRY}')
    const db = await connect(${JSON.stringify(join(dir, followerId))}, { timeoutMs: 60_000 })
    await db.put('other', 2)`
  const untilMs = performance.now() + deadlineMs
  execFileSync(process.execPath, ['--input-type=module', '-e', program])
  block(untilMs - performance.now() + 100)

  assert.equal(await leader.get('own', { minRevision: (await own).revision }), 1)
  assert.equal((await change).value, 2)
  await watch.return?.(undefined)
})

test('with shared, the thread takes over, and starts again after a crash', async (t) => {
  const config: Config = { ...PROBED, storage: { dir: await temporary(t), fsync: 'never' } }
  const first = await open(config)
  atEnd(t, () => first.close())
  const db = await open({ ...config, shared: true, thread: true })
  atEnd(t, () => db.close())
  const probed = db as unknown as Probed
  const nodes: OwnedNode[] = []
  db.on('owner', (node) => nodes.push(node))
  await db.increment('n')
  assert.deepEqual([db.isOwner, await probed.nodeThread()], [false, 0])

  await first.close()
  await db.increment('n')
  await until('it is the owner', () => db.isOwner)
  assert.notEqual(await probed.nodeThread(), 0)

  await assert.rejects(probed.crash({ how: 'throw' }), { outcome: 'unknown' })
  // `closed` does not keep the process alive, but `until` does.
  assert.equal((await until('the node has ended', () => nodes[0]!.closed)).reason, 'failed')
  assert.equal(await db.get('n'), 2)
  await until('it is the owner again', () => nodes.length === 2)

  await db.close()
  assert.deepEqual([await db.closed, await nodes[1]!.closed], [{ reason: 'closed' }, { reason: 'closed' }])
  await (await open({ ...BASE, storage: config.storage! })).close()
})

test('a config file that gives the thread another directory is refused', async (t) => {
  const dir = await temporary(t)
  const text = 'export default { thread: true, storage: { dir: `data-${Math.random()}` } }'
  await writeFile(join(dir, 'concord.config.mjs'), text)
  t.mock.method(process, 'cwd', () => dir)
  await assert.rejects(open(), { code: 'CONFIG_INVALID', message: /storage\.dir: .* loads this file again/ })
})

test('a module of --import runs on the thread, too, where it cannot start another one', async () => {
  const preload = `import { open } from '${ENTRY}'; await open({ storage: 'memory', thread: true })`
  const { stderr } = await run('', `--import=data:text/javascript,${encodeURIComponent(preload)}`).catch(
    (error: { stderr: string }) => error,
  )
  assert.match(stderr, /open\(\) was called on a node's thread/)
})

test('a server of a plugin keeps the process alive until close', async () => {
  const { stdout } = await run(`
    const db = await open({ storage: 'memory', thread: true, plugins: { http: { port: 0 } } })
    setTimeout(() => db.close().then(() => console.log('closed')), 300).unref()`)
  assert.equal(stdout, 'closed\n')
})

test('a thread that runs out of memory ends its node, and not the process; the quota follows its heap', async () => {
  const config = { ...PROBED, storage: 'memory', thread: true }
  const { stdout } = await run(
    `const db = await open(${JSON.stringify(config)})
    const { heapQuotaBytes } = (await db.status()).memory
    const { outcome } = await db.crash({ how: 'heap' }).catch((error) => error)
    const keep = setInterval(() => undefined, 1000)
    const { reason, error } = await db.closed
    clearInterval(keep)
    console.log(heapQuotaBytes < 128 * 2 ** 20, outcome, reason, error.message)`,
    '--max-old-space-size=128',
  )
  assert.match(stdout, /^true unknown failed .*heap is full/)
})
