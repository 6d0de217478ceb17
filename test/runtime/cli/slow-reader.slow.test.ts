// A command that prints many records waits for the reader of its output, and can still be ended while it waits.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { launch, type Running } from '../../support/cli/command.ts'
import { needs } from '../../support/features.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/** Reports on stderr when the buffer of stdout is full, and when the command writes more although it is. */
const PROBE = `
  const { stdout, stderr } = process, write = stdout.write.bind(stdout)
  stdout.write = (...given) => {
    if (stdout.writableNeedDrain) stderr.write('overrun\\n')
    const hasRoom = write(...given)
    if (!hasRoom) stderr.write('full\\n')
    return hasRoom
  }`
const KEYS = 400

/** Starts a command, and resolves when it has filled its unread stdout. */
async function blockedIn(t: TestContext, cwd: string, line: string): Promise<Running> {
  await writeFile(join(cwd, 'probe.cjs'), PROBE)
  const env = { NODE_OPTIONS: `${process.env['TEST_LOADER'] ?? ''} --require ./probe.cjs` }
  const running = launch(t, line.split(' '), { cwd, env })
  running.child.stdout!.pause()
  await until(`${line} has filled its pipe`, () => running.stderr().includes('full'))
  return running
}

/** Starts a node with `KEYS` keys, and returns `blockedIn` for that node. */
async function project(t: TestContext): Promise<(line: string) => Promise<Running>> {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { 'event-stream': true, query: true } })
  await Promise.all(Array.from({ length: KEYS }, (_, at) => db.put(`k/${at}`, `${'x'.repeat(3000)}end`)))
  return (line) => blockedIn(t, cwd, line)
}

test('streams wait for a slow reader, which then gets every record', needs('signals'), async (t) => {
  const blocked = await project(t)
  for (const line of ['list', 'list --raw', 'list -o jsonl', 'export', 'query', 'watch --after 0']) {
    const running = await blocked(line)
    running.child.stdout!.resume()
    await until(`${line} has printed all`, () => running.stdout().split('xend').length === KEYS + 1)
    if (line.startsWith('watch')) running.child.kill()
    assert.equal((await running.ended).stderr.includes('overrun'), false, line)
  }
})

test('a stream that waits ends with its reader, and with Ctrl-C', needs('signals'), async (t) => {
  const blocked = await project(t)
  const left = await blocked('watch --after 0')
  left.child.stdout!.destroy()
  assert.equal((await left.ended).code, 0)
  const interrupted = await blocked('watch --after 0')
  interrupted.child.kill('SIGINT')
  assert.equal((await interrupted.ended).signal, 'SIGINT')
})

test('a list that loses its snapshot says how to get exactly the remaining keys', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { limits: { iteratorBytes: 2 ** 20 } })
  // The long keys make the first part of the table larger than a pipe.
  const keys = Array.from({ length: 3000 }, (_, at) => `k/${1000 + at}${'x'.repeat(500)}`)
  const write = async (letter: string): Promise<void> => {
    for (let at = 0; at < keys.length; at += 500)
      await db.putMany(keys.slice(at, at + 500).map((key) => ({ key, value: letter.repeat(2000) })))
  }
  await write('a')
  const running = await blockedIn(t, cwd, 'list k/ -o table')
  await write('b')
  running.child.stdout!.resume()
  const { stdout, stderr } = await running.ended
  const [, cursor] = /^SNAPSHOT_TOO_OLD: .* list k\/ --after (k\/\d+)/m.exec(stderr) ?? assert.fail(stderr)
  assert.equal(stdout.match(/^k\/\d+/gm)!.at(-1), cursor)
})
