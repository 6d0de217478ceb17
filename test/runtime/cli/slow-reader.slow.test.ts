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

/** Returns a function that starts a command, and resolves when that command has filled its unread stdout. */
async function project(t: TestContext): Promise<(line: string) => Promise<Running>> {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { 'event-stream': true, query: true } })
  await Promise.all(Array.from({ length: KEYS }, (_, at) => db.put(`k/${at}`, `${'x'.repeat(3000)}end`)))
  await writeFile(join(cwd, 'probe.cjs'), PROBE)
  const env = { NODE_OPTIONS: `${process.env['TEST_LOADER'] ?? ''} --require ./probe.cjs` }
  return async (line) => {
    const running = launch(t, line.split(' '), { cwd, env })
    running.child.stdout!.pause()
    await until(`${line} has filled its pipe`, () => running.stderr().includes('full'))
    return running
  }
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
