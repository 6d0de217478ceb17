// Real processes are paused until the cluster has removed them. They rejoin without a restart, and their clients go on.

import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Concord, connect } from '../../../../runtime/index.ts'
import { cleanEnvironment, startNode } from '../../../support/cli/command.ts'
import { SECRET, localCluster } from '../../../support/local-cluster.ts'
import { atEnd } from '../../../support/node.ts'
import { outcome } from '../../../support/outcome.ts'
import { freePorts } from '../../../support/ports.ts'
import { until } from '../../../support/until.ts'
import { ENTRY } from '../../thread/built.ts'
import { needs } from '../../../support/features.ts'
import { useRealClock } from '../../../support/clock.ts'

const plugins = { autopilot: { ephemeral: true, removeAfterMs: 3000 }, 'event-stream': true }
const timeoutMs = 60_000

/**
 * Copies the keys of two changes of `in/…` to `out/NAME`, from one watch. It says on stdout that it watches: the leader has a write
 * before its caller has the answer, and a write that is in flight during the pause may reject.
 */
const APPLICATION = `
  import { open } from '${ENTRY}'
  const db = await open()
  setInterval(() => {}, 1000)
  await db.ready()
  const watch = db.watch({ prefix: 'in/' })
  const { name } = (await db.status()).node
  await watch.next()
  console.log('watching')
  const seen = []
  for await (const { changes } of watch) {
    seen.push(...changes.map(({ key }) => key))
    if (seen.length === 2) await db.put('out/' + name, seen)
  }`

const KINDS = {
  start: {},
  'start-shared': { shared: true },
  application: {},
  'application-shared': { shared: true },
  'application-thread': { thread: true },
}

interface Started {
  readonly name: string
  readonly child: ChildProcess
  readonly stderr: () => string
}

/** Like `until`, and fails with the stderr of a process that has ended meanwhile. */
function whileRunning(
  processes: readonly Started[],
  what: string,
  condition: () => unknown,
): Promise<unknown> {
  return until(what, () => {
    for (const { name, child, stderr } of processes)
      assert.equal(child.exitCode ?? child.signalCode, null, `${name} has ended before ${what}:\n${stderr()}`)
    return condition()
  })
}

test(
  'paused processes of each kind rejoin, and watches have each change once',
  needs('signals'),
  async (t) => {
    useRealClock(t)
    const cluster = await localCluster(t, ['a'], { plugins, timeoutMs, cluster: { voters: 1 } })
    const [a] = (await cluster.startAll()) as [Concord]
    const ports = await freePorts(Object.keys(KINDS).length)
    const processes = await Promise.all(
      Object.entries(KINDS).map(async ([name, kind], at): Promise<Started> => {
        const cwd = join(cluster.dir, name)
        const members = { ...cluster.members, [name]: `127.0.0.1:${ports[at]}` }
        const section = { name: 'test', members, secret: SECRET, voters: 1 }
        const config = { ...kind, node: { id: name }, storage: { dir: join(cwd, 'data') }, cluster: section }
        await mkdir(cwd)
        const text = JSON.stringify({ ...config, plugins, timeoutMs, log: { level: 'silent' } })
        await writeFile(join(cwd, 'concord.config.mjs'), `export default ${text}`)
        if (name.startsWith('start')) return { name, ...(await startNode(t, cwd)) }
        await writeFile(join(cwd, 'main.mjs'), APPLICATION)
        const child = spawn(process.execPath, ['main.mjs'], { cwd, env: cleanEnvironment() })
        const ended = once(child, 'exit')
        atEnd(t, () => (child.kill('SIGKILL'), ended))
        let [stdout, stderr] = ['', '']
        child.stdout.on('data', (chunk) => (stdout += chunk))
        child.stderr.on('data', (chunk) => (stderr += chunk))
        const started = { name, child, stderr: () => stderr }
        await whileRunning([started], `${name} watches`, () => stdout.includes('watching'))
        return started
      }),
    )
    const children = processes.map(({ child }) => child)
    const watches = []
    for (const name of ['start', 'start-shared']) {
      const client = await connect(join(cluster.dir, name, 'data'), { timeoutMs })
      atEnd(t, () => client.close())
      watches.push(client.watch({ prefix: 'in/', after: (await a.status()).revision }))
    }
    // The first batch has no changes, and shows that the watch is open.
    for (const watch of watches) assert.deepEqual((await watch.next()).value?.changes, [])
    const keysOf = async (watch: ReturnType<Concord['watch']>): Promise<string[]> => {
      const seen: string[] = []
      for await (const { changes } of watch) if (seen.push(...changes.map(({ key }) => key)) >= 2) break
      return seen
    }
    const reading = outcome(Promise.allSettled(watches.map(keysOf)))
    const before = await a.cluster.members()

    for (const child of children) child.kill('SIGSTOP')
    await until('all are removed', async () => (await a.cluster.members()).length === 1)
    await a.put('in/1', 1)
    for (const child of children) child.kill('SIGCONT')
    const areBack = async (): Promise<boolean> => (await a.cluster.members()).length === 1 + children.length
    await whileRunning(processes, 'all are back', areBack)
    await a.put('in/2', 2)

    const value = ['in/1', 'in/2']
    await whileRunning(processes, 'the clients have seen both', () => reading.value)
    for (const result of reading.value!) assert.deepEqual(result, { status: 'fulfilled', value })
    for (const name of Object.keys(KINDS).filter((kind) => kind.startsWith('application'))) {
      await whileRunning(processes, `${name} has seen both`, () => a.get(`out/${name}`))
      assert.deepEqual(await a.get(`out/${name}`), value)
    }
    const kept = (await a.cluster.members()).filter(({ id }) => before.some((old) => old.id === id))
    assert.equal(kept.length, 1)
    for (const child of children.slice(0, 2)) {
      child.kill('SIGTERM')
      assert.deepEqual(await once(child, 'exit'), [0, null])
    }
  },
)
