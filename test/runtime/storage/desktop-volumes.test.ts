// Data directories as laptops have them: with the files of the Finder, on volumes without modes, beside a virus scanner.
import assert from 'node:assert/strict'
import fs from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { pino } from 'pino'

import { volumeSpace } from '../../../engine/plugin.ts'
import { type Config, open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { needs } from '../../support/features.ts'

async function opened(t: TestContext, dir: string, config: Config = {}) {
  const db = await open({ storage: { dir }, log: { level: 'silent' }, ...config })
  atEnd(t, () => db.close())
  return db
}

test('a new node ignores the files of desktops in all its folders, and lists none as a backup', async (t) => {
  const dir = await temporary(t)
  for (const folder of ['.', 'log', 'snapshots', 'backups']) {
    fs.mkdirSync(join(dir, folder), { recursive: true })
    for (const name of ['.DS_Store', 'desktop.ini', 'Thumbs.db', '._a.backup', '.dropbox'])
      fs.writeFileSync(join(dir, folder, name), 'view')
  }
  const db = await opened(t, dir, { plugins: { backup: true } })
  await db.put('a', 1)
  assert.deepEqual(await db.backup.list(), [])
})

test(
  'a node warns once on a volume without modes, and refuses such a mode where chmod helps',
  needs('file modes'),
  async (t) => {
    const dir = fs.realpathSync(await temporary(t))
    fs.chmodSync(dir, 0o777)
    await assert.rejects(opened(t, dir), { code: 'INVALID_OPTION', message: /has mode 777/ })
    assert.deepEqual(fs.readdirSync(dir), [])
    const { stat } = fs.promises
    t.mock.method(fs.promises, 'stat', async (path: string, options?: object) => {
      const found = await stat(path, options)
      if (path.startsWith(dir) && typeof found.mode === 'number') found.mode |= 0o777
      return found
    })
    const warnings: string[] = []
    const logger = pino({ level: 'warn' }, { write: (line: string) => void warnings.push(line) })
    await (await opened(t, dir, { log: { logger } })).put('a', 1)
    assert.equal(warnings.length, 1)
    assert.match(warnings[0]!, /is on a volume without file modes/)
  },
)

test('a snapshot waits for a file that another program has open, and the node goes on', async (t) => {
  const dir = await temporary(t)
  const db = await opened(t, dir)
  await db.put('a', 1)
  const { rename } = fs.promises
  let refusals = 3
  t.mock.method(fs.promises, 'rename', (from: string, to: string) =>
    to.startsWith(fs.realpathSync(dir)) && to.endsWith('.snap') && refusals-- > 0
      ? Promise.reject(Object.assign(new Error('resource busy or locked'), { code: 'EBUSY' }))
      : rename(from, to),
  )
  await db.cluster.snapshot()
  assert.equal(refusals, -1)
  await db.put('b', 2)
})

test('free space is counted in the unit of the file system, not in its size of a transfer', () => {
  const virtiofs = { type: 0x65735546, bsize: 1 << 20, blocks: 1000, bavail: 10 }
  for (const counts of [
    virtiofs,
    { ...virtiofs, type: 1, frsize: 4096 },
    { ...virtiofs, type: 1, bsize: 4096 },
  ])
    assert.deepEqual(volumeSpace(counts), { freeBytes: 40_960, totalBytes: 4_096_000 })
})
