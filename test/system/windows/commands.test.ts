// The command after `--` on Windows, and the commands that Concord prints there.

import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { until } from '../../support/until.ts'

const concord = fileURLToPath(new URL('../../../dist/runtime/cli/concord.js', import.meta.url))
const cwd = mkdtempSync(join(tmpdir(), 'concord-windows-'))
const tools = join(cwd, 'my tools (x86)')
const data = ['--data', join(cwd, "Ada's & my data")]
const env = {
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(?:path$|concord_)/i.test(name))),
  Path: `${tools};${process.env['PATH']}`,
  WORD: 'expanded',
}

interface Run {
  readonly child: ChildProcess
  readonly output: () => string
  readonly ended: Promise<unknown>
}

function watched(child: ChildProcess): Run {
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream!.on('data', (text: Buffer) => (output += text.toString()))
  return { child, output: () => output, ended: once(child, 'close').then(([code]: unknown[]) => code) }
}

const run = (...args: string[]): Run => watched(spawn(process.execPath, [concord, ...args], { cwd, env }))
const lock = (name: string, ...command: string[]): Run =>
  run('lock', name, '--ttl', '60s', ...data, '--', ...command)

let node: Run

before(async () => {
  mkdirSync(tools)
  const script = (name: string, source: string): void => {
    writeFileSync(join(tools, `${name}.cjs`), source)
    // As npm writes them: a batch file that passes its arguments on, and a script for POSIX shells.
    writeFileSync(join(tools, `${name}.cmd`), `@"${process.execPath}" "%~dp0${name}.cjs" %*\r\n`)
    writeFileSync(join(tools, name), '#!/bin/sh\n')
  }
  script('show', 'console.log(JSON.stringify(process.argv.slice(2))); process.exitCode = 7')
  script(
    'job',
    `const [, , file, isChild] = process.argv
    if (isChild) require('node:fs').writeFileSync(file, JSON.stringify([process.ppid, process.pid]))
    else require('node:child_process').spawn(process.execPath, [__filename, file, 'child'], { detached: true })
    setTimeout(() => {}, 120_000)`,
  )
  writeFileSync(join(cwd, 'concord.config.json'), '{ "plugins": { "coordination": true } }')
  node = run('start', ...data)
  await until('the node is ready', () => node.output().includes(' get hello'))
})

after(async () => {
  node.child.kill()
  await node.ended
  rmSync(cwd, { recursive: true, force: true, maxRetries: 10 })
})

test('a printed command runs in cmd.exe as it stands', async () => {
  const [, printed] = /npx --no-install concord-kv (put .*)/.exec(node.output())!
  const pasted = watched(spawn(`"${process.execPath}" "${concord}" ${printed}`, { shell: true, cwd, env }))
  assert.equal(await pasted.ended, 0, pasted.output())
})

const WORDS = [
  ['run', '', 'two words', 'Müller', 'a=b,c;d', '(x)', 'C:\\dir\\', 'C:\\my dir\\', '^', 'a^b', '!WORD!'],
  ['"', 'say "hi"', '\\"', '{"a":"b c"}', 'a&b', 'a|b', '<a>', '"&echo ran&"'],
].flat()
const WITH_PERCENT = ['100%', '%WORD%', '%%', '%1']

test('a batch file on the path gets its arguments as they are, and gives its exit code', async () => {
  const { ended, output } = lock('batch', 'show', ...WORDS)
  assert.equal(await ended, 7, output())
  assert.equal(output().trim(), JSON.stringify(WORDS))
})

test('a batch file gets percent signs as they are', async () => {
  const { ended, output } = lock('percent', 'show', ...WORDS, ...WITH_PERCENT)
  assert.equal(await ended, 7, output())
  assert.equal(output().trim(), JSON.stringify([...WORDS, ...WITH_PERCENT]))
})

test('a program gets a line break, which is refused for a batch file', async () => {
  const words = [...WORDS, ...WITH_PERCENT, 'a\nb']
  const program = lock('program', process.execPath, join(tools, 'show.cjs'), ...words)
  assert.equal(await program.ended, 7, program.output())
  assert.equal(program.output().trim(), JSON.stringify(words))
  const batch = lock('program', 'show', 'a\necho ran')
  assert.equal(await batch.ended, 126)
  assert.match(batch.output(), /show: found a line break in an argument/)
})

test('a missing program gives 127', async () => {
  const { ended, output } = lock('missing', 'no-such-program')
  assert.equal(await ended, 127)
  assert.match(output(), /no-such-program: program not found/)
})

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

test('a job and its child end when concord is killed', async () => {
  const { child, ended } = lock('killed', 'job', 'pids')
  const file = join(cwd, 'pids')
  const text = await until(
    'the job runs',
    () => existsSync(file) && /\[.*\]/.exec(readFileSync(file, 'utf8')),
  )
  const pids = JSON.parse(text[0]) as number[]
  assert.ok(pids.every(isRunning))
  child.kill()
  await until('the job has ended', () => !pids.some(isRunning))
  await ended
})
