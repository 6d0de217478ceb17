// The directory lock behind bindfs, which passes neither locks nor sockets, and caches names and attributes for 30 s.
import assert from 'node:assert/strict'
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { suite, test, type TestContext } from 'node:test'

import { useRealClock } from '../../support/clock.ts'
import { atEnd, temporary } from '../../support/node.ts'

const CACHES = 'negative_timeout=30,entry_timeout=30,attr_timeout=30'
/** Opens the directory, and increments a counter for each line on stdin. */
const PROGRAM = `
  import { createInterface } from 'node:readline'
  import { open } from 'concord-kv'
  const db = await open({ storage: { dir: process.argv[1] }, timeoutMs: 60_000, log: { level: 'silent' } })
    .catch((error) => console.log(error.code))
  if (db) {
    console.log('open')
    for await (const line of createInterface(process.stdin))
      console.log(await db.increment('count').then(() => db.get('count')).then(String, (error) => error.code))
    await db.close()
  }`

/** bindfs cannot cache listings, as sshfs and virtiofs do. This program sees the listing from before any challenge. */
const WITH_OLD_LISTINGS = `
  import fs from 'node:fs'
  const { readdir } = fs.promises
  fs.promises.readdir = async (...args) => (await readdir(...args)).filter((name) => name !== '.lock.challenge')
  ${PROGRAM}`

function canMount(): boolean {
  return spawnSync('sh', ['-c', ': <> /dev/fuse']).status === 0
}

/** One data directory by its own path, and through two mounts. */
async function views(t: TestContext) {
  const root = await temporary(t)
  mkdirSync(join(root, 'disk'))
  const mount = (name: string): string => {
    const path = join(root, name)
    mkdirSync(path)
    execFileSync('bindfs', ['--no-allow-other', '-o', CACHES, join(root, 'disk'), path])
    atEnd(t, async () => void execFileSync('fusermount', ['-uz', path]))
    return join(path, 'data')
  }
  return { disk: join(root, 'disk', 'data'), mount: mount('one'), 'another mount': mount('two') }
}

async function start(t: TestContext, dir: string, program = PROGRAM) {
  const child = spawn(process.execPath, ['--input-type=module', '-e', program, dir], {
    cwd: import.meta.dirname,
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
  const increment = () => {
    child.stdin.write('\n')
    return next()
  }
  const close = async () => {
    child.stdin.end()
    await ended
  }
  return { child, kill, close, increment, result: await next() }
}

suite('a mount with caches', { concurrency: true, skip: !canMount() && 'needs FUSE' }, () => {
  for (const [first, second] of [
    ['mount', 'disk'],
    ['disk', 'mount'],
    ['mount', 'another mount'],
  ] as const)
    test(`an idle holder (${first}) keeps its directory, and loses it to the contender (${second}) when it is killed`, async (t) => {
      const dirs = await views(t)
      const holder = await start(t, dirs[first])
      assert.equal(await holder.increment(), '1')
      // The holder's mount has cached the absence of a challenge by the second attempt at the latest.
      for (let i = 0; i < 2; i++) assert.equal((await start(t, dirs[second])).result, 'DIRECTORY_LOCKED')
      assert.equal(await holder.increment(), '2')
      await holder.kill()
      assert.equal(await (await start(t, dirs[second])).increment(), '3')
    })

  test('an idle holder keeps its directory if its mount also caches listings', async (t) => {
    const dirs = await views(t)
    const holder = await start(t, dirs.mount, WITH_OLD_LISTINGS)
    assert.equal(await holder.increment(), '1')
    for (let i = 0; i < 2; i++) assert.equal((await start(t, dirs.disk)).result, 'DIRECTORY_LOCKED')
    assert.equal(await holder.increment(), '2')
  })

  test('a paused holder writes nothing after another process has used and closed the directory', async (t) => {
    useRealClock(t)
    const dirs = await views(t)
    const holder = await start(t, dirs.mount)
    assert.equal(await holder.increment(), '1')
    holder.child.kill('SIGSTOP')
    const successor = await start(t, dirs.disk)
    assert.equal(await successor.increment(), '2')
    await successor.close()
    holder.child.kill('SIGCONT')
    assert.match(await holder.increment(), /^(STORAGE_FAILED|STOPPED)$/)
    await holder.kill()
    assert.equal(await (await start(t, dirs.mount)).increment(), '3')
  })
})
