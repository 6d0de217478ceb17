// nodemon and its like restart an application when a source or `.json` file changes, also in its data directory: no start may change one.

import assert from 'node:assert/strict'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { takeDirectory } from '../../../runtime/dev/directory.ts'
import type { Config } from '../../../runtime/index.ts'
import { fileNode, temporary } from '../../support/node.ts'

const WATCHED = /\.(?:[cm]?[jt]sx?|json|ya?ml|html|css|env)$/

function watched(dir: string): readonly string[] {
  const names = readdirSync(dir, { recursive: true }) as string[]
  return names
    .filter((name) => WATCHED.test(name))
    .map((name) => {
      const { ino, mtimeMs } = statSync(join(dir, name))
      return `${name} ${ino} ${mtimeMs}`
    })
    .sort()
}

const plugins: Config['plugins'] = {
  'audit-log': true,
  auth: { embedded: 'trusted' },
  backup: true,
  'event-stream': true,
  prometheus: { port: 0 },
}

const NODES: Record<string, Config & { readonly name?: string }> = {
  'a node': { plugins },
  'one with a long path': { name: 'a'.repeat(110) },
  'a member': {
    node: { id: 'n1' },
    cluster: {
      name: 'a',
      members: { n1: '127.0.0.1:4100' },
      listen: '127.0.0.1:0',
      secret: 'the secret of a test',
    },
  },
}

for (const [what, { name = 'a', ...config }] of Object.entries(NODES)) {
  test(`${what} starts, runs and stops without changing a watched file`, async (t) => {
    const dir = join(await temporary(t), name)
    const run = async (before?: readonly string[]): Promise<void> => {
      const db = await fileNode(t, dir, config)
      await db.ready()
      await db.put('a', 1)
      if (before !== undefined) assert.deepEqual(watched(dir), before, 'while it runs')
      await db.close()
    }
    await run()
    const before = watched(dir)
    await run(before)
    assert.deepEqual(watched(dir), before)
  })
}

test('concord dev starts and stops without changing a watched file', async (t) => {
  const dir = join(await temporary(t), 'dev')
  await (await takeDirectory(dir, 2, false)).lock.release()
  const before = watched(dir)
  await (await takeDirectory(dir, undefined, false)).lock.release()
  assert.deepEqual(watched(dir), before)
})
