// What a command reports as written is on disk when it ends. A preloaded module records each fsync, or lets one fail.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { devNull } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { bin, cleanEnvironment } from '../../support/cli/command.ts'
import { needs } from '../../support/features.ts'
import { fileNode, temporary } from '../../support/node.ts'

/** Records `INODE SIZE` for each synced file, and the path of each name in a synced directory. */
const PRELOAD = `const fs = require('node:fs')
const { dirname } = require('node:path')
let count = 0
fs.fsync = (fd, done) => {
  const [at, code] = process.env.FAILING_FSYNC.split(' ')
  if (++count === Number(at)) return done(Object.assign(new Error(code), { code }))
  const { ino, size } = fs.fstatSync(fd)
  const names = fs.readdirSync('.', { recursive: true }).filter((path) => fs.statSync(dirname(path)).ino === ino)
  fs.appendFileSync(__dirname + '/synced', [ino + ' ' + size, ...names, ''].join('\\n'))
  done(null)
}
require('node:module').syncBuiltinESMExports()`

interface Machine {
  readonly cwd: string
  /** Resolves to the exit code. `failing` has the number of an fsync, and its error code. */
  readonly run: (args: string[], options?: { stdout?: string; failing?: string }) => Promise<unknown>
  /** The paths below `cwd` whose contents or names a power cut could take. */
  readonly unsynced: () => { contents: string[]; names: string[] }
}

async function machine(t: TestContext): Promise<Machine> {
  const [cwd, tools] = [await temporary(t), await temporary(t)]
  writeFileSync(join(tools, 'preload.cjs'), PRELOAD)
  writeFileSync(join(tools, 'synced'), '')
  return {
    cwd,
    async run(args, { stdout = devNull, failing = '' } = {}) {
      const fd = openSync(stdout, 'w')
      const child = spawn(process.execPath, ['-r', join(tools, 'preload.cjs'), bin, ...args], {
        cwd,
        env: cleanEnvironment({ FAILING_FSYNC: failing }),
        stdio: ['ignore', fd, 'ignore'],
      })
      closeSync(fd)
      return (await once(child, 'close'))[0] as unknown
    },
    unsynced() {
      const synced = new Set(readFileSync(join(tools, 'synced'), 'utf8').split('\n'))
      const paths = readdirSync(cwd, { recursive: true, encoding: 'utf8' })
      assert.notDeepEqual(paths, [])
      const contents = paths.filter((path) => {
        const found = statSync(join(cwd, path))
        return found.isFile() && !synced.has(`${found.ino} ${found.size}`)
      })
      return { contents, names: paths.filter((path) => !synced.has(path)) }
    },
  }
}

const NOTHING = { contents: [], names: [] }

for (const line of ['tls init --dir a/b', 'init', 'init --template compose', 'plugin new tea']) {
  test(`${line} syncs its files and directories`, needs('fsync of directories'), async (t) => {
    const { run, unsynced } = await machine(t)
    assert.equal(await run(line.split(' ')), 0)
    assert.deepEqual(unsynced(), NOTHING)
  })
}

test(
  'a backup in a new directory and redirected output are synced',
  needs('fsync of directories'),
  async (t) => {
    const dir = await temporary(t)
    const db = await fileNode(t, dir, { plugins: { backup: true } })
    await db.put('a', 1)
    const data = ['--data', join(dir, 'data')]
    const { cwd, run, unsynced } = await machine(t)
    assert.equal(await run(['backup', 'create', '--path', 'a/b', ...data]), 0)
    assert.deepEqual(unsynced(), NOTHING)

    const stdout = join(cwd, 'keys.jsonl')
    assert.equal(await run(['export', ...data], { stdout }), 0)
    assert.deepEqual(unsynced().contents, [])
    assert.equal(await run(['export', ...data], { stdout, failing: '1 EIO' }), 1)
    assert.equal(await run(['export', ...data], { stdout, failing: '1 EINVAL' }), 0, 'a volume without fsync')
  },
)

test('a renewal that cannot write its certificate keeps the working pair', async (t) => {
  const { cwd, run } = await machine(t)
  assert.equal(await run(['tls', 'init']), 0)
  assert.equal(await run(['tls', 'issue', 'n1']), 0)
  const dir = join(cwd, 'tls')
  const files = (): string[] => readdirSync(dir).map((name) => readFileSync(join(dir, name), 'utf8'))
  const before = files()
  assert.notEqual(await run(['tls', 'issue', 'n1', '--yes'], { failing: '2 ENOSPC' }), 0)
  assert.deepEqual(files(), before)
})
