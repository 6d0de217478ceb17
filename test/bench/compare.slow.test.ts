// The command line of `npm run bench -- compare`, and the process that measures one build.

import assert from 'node:assert/strict'
import { fork, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'

const root = join(import.meta.dirname, '../..')

test('compare refuses an argument that it would ignore', () => {
  for (const unused of ['socket', '--quick']) {
    const words = ['bench/main.ts', 'compare', 'no-such-commit', unused]
    const { status, stderr } = spawnSync(process.execPath, words, { cwd: root, encoding: 'utf8' })
    assert.equal(status, 1)
    assert.ok(stderr.includes(`compare: found ${unused}, expected only`), stderr)
  }
})

test('a turn of many callers reports its elapsed time beside its CPU time', async (t) => {
  const side = fork(join(root, 'bench/compare/side.ts'), [root, 'process'], { execArgv: [] })
  const ended = once(side, 'exit')
  t.after(async () => {
    if (side.connected) side.disconnect()
    await ended
  })
  const reply = async () => (await Promise.race([once(side, 'message'), ended]))[0]
  assert.ok((await reply()).includes('put, 256 callers'))
  side.send('put, 256 callers')
  const figures = await reply()
  assert.ok(figures['CPU time, µs'] > 0 && figures['time of a turn, ms'] > 0, JSON.stringify(figures))
})
