// H43: of several contenders for a directory one gets it, and the remains of one that has ended refuse no
// other.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  copyFileSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { afterEach, beforeEach, suite, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { Worker } from 'node:worker_threads'
import { useRealClock } from '../../support/clock.ts'

import { lockDirectory } from '../../../runtime/storage/file/lock/lock.ts'

const CONTENDER = fileURLToPath(new URL('lock-contender.ts', import.meta.url))
const ROUNDS = Number(process.env['CONCORD_LOCK_ROUNDS'] ?? 10)

interface Contender {
  ask(order: 'lock' | 'release'): Promise<string>
  kill(signal: NodeJS.Signals): void
  readonly ended: Promise<unknown>
}

const contenders: Contender[] = []
let dir: string
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'concord-'))
})
afterEach(async () => {
  for (const { kill, ended } of contenders.splice(0)) {
    kill('SIGKILL')
    await ended
  }
  rmSync(dir, { recursive: true, force: true })
})

/** @param around a command that the process runs in. */
async function processThat(...around: string[]): Promise<Contender> {
  const [command, ...args] = [...around, process.execPath, CONTENDER, dir]
  const child = spawn(command, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const contender = {
    async ask(order: string) {
      child.stdin.write(`${order}\n`)
      return (await lines.next()).value as string
    },
    kill: (signal: NodeJS.Signals) => void child.kill(signal),
    ended: once(child, 'exit'),
  }
  contenders.push(contender)
  await lines.next()
  return contender
}

async function threadThat(): Promise<Contender> {
  const worker = new Worker(CONTENDER, { workerData: dir })
  const contender = {
    async ask(order: string) {
      worker.postMessage(order)
      return ((await once(worker, 'message')) as [string])[0]
    },
    kill: () => void worker.terminate(),
    ended: once(worker, 'exit'),
  }
  contenders.push(contender)
  await once(worker, 'message')
  return contender
}

const OWN_NETWORK = ['unshare', '--net', '--map-root-user']
const hasNamespaces = spawnSync(OWN_NETWORK[0]!, [...OWN_NETWORK.slice(1), 'true']).status === 0

suite('the lock of a directory', () => {
  const WAYS: Record<string, () => Promise<Contender>> = {
    processes: () => processThat(),
    threads: threadThat,
    ...(hasNamespaces && { containers: () => processThat(...OWN_NETWORK) }),
  }
  for (const [what, start] of Object.entries(WAYS)) {
    test(`is given to one of several ${what} that request it at the same moment`, async () => {
      const all = await Promise.all(Array.from({ length: 5 }, start))
      for (let round = 0; round < ROUNDS; round++) {
        const answers = await Promise.all(all.map((each) => each.ask('lock')))
        const refused = answers.filter((answer) => answer !== 'locked')
        assert.equal(refused.length, all.length - 1, answers.join('\n'))
        for (const answer of refused) assert.match(answer, /DIRECTORY_LOCKED|is (in use|already open)/)
        await Promise.all(all.map((each) => each.ask('release')))
      }
    })

    test(`is free again when its holder is killed: ${what}`, async () => {
      const [holder, next] = await Promise.all([start(), start()])
      assert.equal(await holder.ask('lock'), 'locked')
      assert.notEqual(await next.ask('lock'), 'locked')
      holder.kill('SIGKILL')
      await holder.ended
      assert.equal(await next.ask('lock'), 'locked')
    })
  }

  test('H43: a process that is suspended keeps its directory', async (t) => {
    useRealClock(t)
    const [holder, next] = await Promise.all([processThat(), processThat()])
    assert.equal(await holder.ask('lock'), 'locked')
    holder.kill('SIGSTOP')
    assert.match(await next.ask('lock'), /is in use by process \d+$/)
    holder.kill('SIGCONT')
    assert.match(await next.ask('lock'), /is in use by process \d+$/)
    await holder.ask('release')
    assert.equal(await next.ask('lock'), 'locked')
  })

  test('H43: is kept by a process that copies the directory, and so loses the lock of the kernel', async () => {
    const next = await processThat()
    const lock = await lockDirectory(dir)
    copyFileSync(join(dir, '.lock'), join(dir, 'copy'))
    assert.match(await next.ask('lock'), /is in use by process \d+$/)
    await lock.release()
    assert.equal(await next.ask('lock'), 'locked')
  })

  test('is refused with the host of its holder when that is another one', async () => {
    const holder = await processThat()
    assert.equal(await holder.ask('lock'), 'locked')
    const file = join(dir, 'lock')
    writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), pid: 7, host: 'pod-1' }))
    await assert.rejects(lockDirectory(dir), {
      code: 'DIRECTORY_LOCKED',
      message: `${dir} is in use by process 7 of pod-1`,
    })
  })
})

suite('nodes of earlier versions', { skip: process.platform !== 'linux' }, () => {
  /** What such a node listens on: the first in its own network, the second in the directory. */
  const sockets = () => {
    const { dev, ino } = statSync(dir)
    return [`\0concord-kv/${dev}:${ino}`, join(dir, 'lock.sock')]
  }

  test('are detected by either of their sockets', async () => {
    for (const path of sockets()) {
      const server = createServer().listen(path)
      await once(server, 'listening')
      await assert.rejects(lockDirectory(dir), { code: 'DIRECTORY_LOCKED' })
      assert.equal(existsSync(join(dir, 'lock.sock')), !path.startsWith('\0'))
      server.close()
      await once(server, 'close')
      await (await lockDirectory(dir)).release()
    }
  })

  test('find both sockets while the directory is in use', async () => {
    const lock = await lockDirectory(dir)
    for (const path of sockets()) {
      const socket = connect(path)
      await once(socket, 'connect')
      socket.destroy()
    }
    await lock.release()
    assert.deepEqual(readdirSync(dir), ['.lock'])
  })

  test('keep a directory that they took at the same moment', async () => {
    const lock = await lockDirectory(dir)
    await lock.confirm()
    const path = join(dir, 'lock.sock')
    rmSync(path)
    const server = createServer().listen(path)
    await once(server, 'listening')
    await assert.rejects(lock.confirm(), { code: 'DIRECTORY_LOCKED' })
    await lock.release()
    await assert.rejects(lockDirectory(dir), { code: 'DIRECTORY_LOCKED' })
    server.close()
  })
})
