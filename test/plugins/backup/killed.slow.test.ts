// A process that is killed during a restore leaves the old state or the new one.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { suite, test } from 'node:test'

import { type Concord, open } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'

const KEYS = 20_000
const child = fileURLToPath(new URL('killed-restore.ts', import.meta.url))

async function whole(db: Concord): Promise<Map<string, unknown>> {
  const found = new Map<string, unknown>()
  for await (const { key, value } of db.entries()) found.set(key, value)
  return found
}

async function fill(db: Concord, text: string): Promise<void> {
  for (let at = 0; at < KEYS; at += 500) {
    const items = Array.from({ length: 500 }, (_, i) => ({
      key: `k/${at + i}`,
      value: `${text} ${at + i} ${Math.sin(at + i)}`,
    }))
    await db.putMany(items)
  }
}

suite('a process that is killed while it restores', () => {
  for (const moment of ['staging', 'switch']) {
    test(`in the ${moment}`, async (t) => {
      const dir = join(await temporary(t), 'data')
      const plugins = { backup: true } as const
      const config = { storage: { dir }, log: { level: 'silent' }, plugins } as const
      const db = await open(config)
      await fill(db, 'old')
      await db.backup.create()
      const saved = await whole(db)
      await fill(db, 'new')
      await db.delete('k/1')
      const standing = await whole(db)
      await db.close()
      const running = spawn(process.execPath, [child, dir, moment], { stdio: 'inherit' })
      assert.deepEqual(await once(running, 'exit'), [null, 'SIGKILL'])
      const again = await open(config)
      try {
        assert.deepEqual(await whole(again), moment === 'switch' ? saved : standing)
        const [newest] = await again.backup.list()
        await again.backup.restore({ name: newest!.name })
        assert.deepEqual(await whole(again), saved)
        assert.deepEqual(await readdir(join(dir, 'backup')), [], 'the next start has cleared up')
      } finally {
        await again.close()
      }
    })
  }
})
