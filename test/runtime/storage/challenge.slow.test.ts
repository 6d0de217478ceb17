// One writer for a directory whose locks and sockets other processes cannot see.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, lstatSync, mkdirSync, readdirSync, watch, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { suite, test, type TestContext } from 'node:test'
import { useRealClock } from '../../support/clock.ts'

import { open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'

const HOLDER = join(import.meta.dirname, 'unseen-holder.ts')

async function start(t: TestContext, dir: string) {
  const child = spawn(process.execPath, ['--no-experimental-sqlite', HOLDER, dir], {
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  const ended = once(child, 'exit')
  const kill = async () => {
    child.kill('SIGKILL')
    await ended
  }
  atEnd(t, kill)
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const next = async () => (await lines.next()).value as string
  const put = (key: string) => {
    child.stdin.write(`${key}\n`)
    return next()
  }
  return { child, kill, put, result: await next() }
}

async function holder(t: TestContext) {
  const dir = join(await temporary(t), 'data')
  const started = await start(t, dir)
  assert.equal(await started.put('first'), 'written')
  return { ...started, dir }
}

async function opened(t: TestContext, dir: string) {
  const db = await open({ storage: { dir }, timeoutMs: 60_000, log: { level: 'silent' } })
  atEnd(t, () => db.close())
  return db
}

/** The names of the files that are created or deleted in the directory from now on. */
function namesChangedIn(t: TestContext, dir: string): Set<string | null> {
  const names = new Set<string | null>()
  const watcher = watch(dir, (_event, name) => names.add(name))
  atEnd(t, async () => watcher.close())
  return names
}

suite('a holder behind another mount', { concurrency: true }, () => {
  test('keeps its directory while it runs, and goes on writing', async (t) => {
    const { dir, child, put } = await holder(t)
    const refusal = { code: 'DIRECTORY_LOCKED', message: new RegExp(`in use by process ${child.pid}`) }
    await assert.rejects(opened(t, dir), refusal)
    assert.equal((await start(t, dir)).result, 'DIRECTORY_LOCKED')
    assert.equal(await put('second'), 'written')
    assert.equal(existsSync(join(dir, '.lock.challenge')), false)
  })

  test('leaves a directory that opens after it was killed, also beside the challenge of a killed contender', async (t) => {
    const { dir, kill } = await holder(t)
    await kill()
    writeFileSync(join(dir, '.lock.challenge'), JSON.stringify({ pid: 7, claim: { id: 'killed' } }))
    assert.equal(await (await opened(t, dir)).get('first'), 1)
  })

  test('is followed by exactly one of two contenders that cannot see each other', async (t) => {
    const { dir, kill } = await holder(t)
    await kill()
    const claim = { id: 'killed', platform: 'linux', bootId: 'other', device: '1', inode: '1' }
    writeFileSync(join(dir, 'lock'), JSON.stringify({ pid: 1, host: 'container', claim }))
    const contenders = await Promise.all([start(t, dir), start(t, dir)])
    assert.deepEqual(contenders.map(({ result }) => result).sort(), ['DIRECTORY_LOCKED', 'open'])
  })

  test('writes nothing after a pause in which another process has taken the directory', async (t) => {
    useRealClock(t)
    const { dir, child, put } = await holder(t)
    child.kill('SIGSTOP')
    const late = put('late')
    const db = await opened(t, dir)
    await db.put('second', 1)
    child.kill('SIGCONT')
    assert.match(await late, /^(STORAGE_FAILED|STOPPED)$/)
    await db.put('third', 1)
    await db.close()
    const entries = await (await opened(t, dir)).entries().toArray()
    assert.deepEqual(
      entries.map(({ key }) => key),
      ['first', 'second', 'third'],
    )
  })

  test('writes nothing after a pause in which another process has used and closed the directory', async (t) => {
    useRealClock(t)
    const { dir, child, put, kill } = await holder(t)
    child.kill('SIGSTOP')
    const late = put('late')
    const db = await opened(t, dir)
    await db.put('second', 1)
    await db.close()
    child.kill('SIGCONT')
    assert.match(await late, /^(STORAGE_FAILED|STOPPED)$/)
    await kill()
    assert.equal(await (await opened(t, dir)).get('second'), 1)
  })

  test('keeps its directory without an answer while its log grows', async (t) => {
    const { dir, kill } = await holder(t)
    await kill()
    const claim = { id: 'deaf', platform: 'linux', bootId: 'other', device: '1', inode: '1' }
    writeFileSync(join(dir, 'lock'), JSON.stringify({ pid: 1, host: 'container', claim }))
    const segment = readdirSync(join(dir, 'log')).find((name) => name.startsWith('segment-'))!
    const writing = setInterval(() => writeFileSync(join(dir, 'log', segment), 'x', { flag: 'r+' }), 200)
    await assert
      .rejects(opened(t, dir), { code: 'DIRECTORY_LOCKED', message: /process 1 of container/ })
      .finally(() => clearInterval(writing))
    assert.equal(existsSync(join(dir, '.lock.challenge')), false)
  })

  test('keeps its directory while it has no file descriptors', async (t) => {
    const { dir, put } = await holder(t)
    assert.equal(await put('no descriptors'), 'written')
    await assert.rejects(opened(t, dir), { code: 'DIRECTORY_LOCKED' })
    assert.equal(await put('second'), 'written')
  })

  test('is not challenged for a copy of its directory, nor by its successor on the same machine', async (t) => {
    const { dir, kill } = await holder(t)
    const copy = `${dir}-copy`
    mkdirSync(copy, { mode: 0o700 })
    cpSync(dir, copy, {
      recursive: true,
      filter: (path) => !/\.(tmp|zeros)$/.test(path) && !lstatSync(path).isSocket(),
    })
    const inCopy = namesChangedIn(t, copy)
    assert.equal((await start(t, copy)).result, 'open')
    await kill()
    const inOriginal = namesChangedIn(t, dir)
    assert.equal((await start(t, dir)).result, 'open')
    for (const names of [inCopy, inOriginal])
      assert.deepEqual([names.has('lock'), names.has('.lock.challenge')], [true, false])
  })
})
