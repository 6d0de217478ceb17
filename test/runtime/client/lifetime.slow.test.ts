// How long a program with a watch through `connect` lives: as long as its loop waits, and no longer.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { config } from '../../plugins/event-stream/store.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const index = new URL('../../../dist/runtime/index.js', import.meta.url).href
const SCRIPT = `
import { connect } from ${JSON.stringify(index)}
const db = await connect(process.argv[2])
console.log('connected')
for await (const { changes, disconnectedMs } of db.watch()) {
  if (changes.length === 0 && disconnectedMs === undefined) console.log('begun')
  if (changes.some(({ key }) => key === 'end')) break
}
console.log('over')
`

interface Program {
  output: string
  exitCode: number | null
  readonly ended: Promise<unknown>
}

async function program(t: TestContext, cwd: string, target: string, script = SCRIPT): Promise<Program> {
  const path = join(cwd, 'program.mjs')
  writeFileSync(path, script)
  const child = spawn(process.execPath, [path, target], { env: cleanEnvironment() })
  const ended = once(child, 'exit')
  atEnd(t, async () => {
    child.kill('SIGKILL')
    await ended
  })
  const running: Program = { output: '', exitCode: null, ended }
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (running.output += chunk))
  child.once('exit', (code) => (running.exitCode = code))
  return running
}

test('a watch keeps its process alive until the loop ends', async (t) => {
  const cwd = await temporary(t)
  const dir = join(cwd, 'data')
  const http = { plugins: { 'event-stream': true, http: { port: 0 } } }
  const first = await open({ ...config(dir), ...http })
  atEnd(t, () => first.close())
  const { url } = first.plugin('http')
  const programs = [await program(t, cwd, dir), await program(t, cwd, url!)]
  await until('all programs have begun', () => programs.every(({ output }) => output.includes('begun')))
  await first.close()
  const port = Number(new URL(url!).port)
  const second = await open({ ...config(dir), plugins: { 'event-stream': true, http: { port } } })
  atEnd(t, () => second.close())
  assert.deepEqual(
    programs.map(({ exitCode }) => exitCode),
    [null, null],
  )
  await second.put('end', 1)
  await Promise.all(programs.map(({ ended }) => ended))
  for (const { output, exitCode } of programs) {
    assert.deepEqual([exitCode, output], [0, 'connected\nbegun\nover\n'])
  }
})

test('a watch that nobody reads does not keep its process alive', async (t) => {
  const cwd = await temporary(t)
  const dir = join(cwd, 'data')
  const node = await open(config(dir))
  atEnd(t, () => node.close())
  const script = `
import { connect } from ${JSON.stringify(index)}
globalThis.watch = (await connect(process.argv[2])).watch()
console.log((await watch.next()).done)
`
  const running = await program(t, cwd, dir, script)
  await until('the program has ended', () => running.exitCode !== null)
  assert.deepEqual([running.exitCode, running.output], [0, 'false\n'])
})
