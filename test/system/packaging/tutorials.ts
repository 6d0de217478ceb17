// Follows README, start.md and plugins.md in one project, as their reader does. A `ts` block is saved, the commands of an `sh`
// block are run, and a `text` block is their output. A block with a letter belongs to that terminal, whose process keeps running;
// `^C` there presses Ctrl-C. A later `ts` block of the same name replaces the file.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'
import { environment, root } from './shell.ts'

const read = (page: string) => readFileSync(join(root, page), 'utf8')
/** Time for a process to start beside the other stages of the gate. */
const PATIENCE_MS = 180_000
const START = 'npx --no-install concord-kv start\n'

/** The blocks of a page, from a heading on. */
function blocksOf(page: string, heading: string) {
  const found = read(page)
    .split(`\n## ${heading}\n`)[1]!
    .matchAll(/^```(\w+) ?(.*)\n([^]*?)^```$/gm)
  return [...found].map(([, language, name, text]) => ({ language: language!, name: name!, text: text! }))
}

function type(t: TestContext, cwd: string, command: string) {
  // A process group of its own, which gets Ctrl-C as a whole; and the format of a terminal.
  const env = { ...environment(), CONCORD_OUTPUT: 'table' }
  const child = spawn('sh', ['-ec', command], { cwd, env, detached: true })
  const closed = once(child, 'close')
  const terminal = { command, closed, isClosed: false, stdout: '', stderr: '', shown: '', interrupt }
  child.stdout.on('data', (chunk: Buffer) => (terminal.stdout += chunk.toString()))
  child.stderr.on('data', (chunk: Buffer) => (terminal.stderr += chunk.toString()))
  child.on('close', () => (terminal.isClosed = true))
  async function interrupt(): Promise<void> {
    if (!terminal.isClosed) process.kill(-child.pid!, 'SIGINT')
    await closed
  }
  t.after(interrupt)
  return terminal
}

async function outputOf(t: TestContext, cwd: string, command: string): Promise<string> {
  const terminal = type(t, cwd, command)
  assert.deepEqual(await terminal.closed, [0, null], `${command}\n${terminal.stdout}\n${terminal.stderr}`)
  return terminal.stdout
}

async function untilReady(node: ReturnType<typeof type>): Promise<void> {
  await until('the node is ready', () => node.isClosed || /\bready\b/.test(node.stdout), PATIENCE_MS)
  assert.ok(!node.isClosed, node.stdout + node.stderr)
}

/** Returns the number of outputs that it has compared. */
async function follow(t: TestContext, cwd: string, blocks: ReturnType<typeof blocksOf>): Promise<number> {
  const terminals = new Map<string, ReturnType<typeof type>>()
  let printed = ''
  let compared = 0
  for (const { language, name, text } of blocks) {
    const terminal = terminals.get(name)
    if (language === 'ts') {
      // The only change: deadlines for a slow machine.
      writeFileSync(join(cwd, name), text.replaceAll('open({', '$& timeoutMs: 60_000,'))
    } else if (language === 'sh' && name === '') {
      const commands = text.replace('NAME', () => /\S+\.backup\b/.exec(printed)![0])
      printed = await outputOf(t, cwd, commands)
      cwd = join(cwd, /^cd (.*)$/m.exec(commands)?.[1] ?? '')
    } else if (language === 'sh') {
      const started = type(t, cwd, text)
      terminals.set(name, started)
      if (text === START) await untilReady(started)
    } else if (text === '^C\n') await terminal!.interrupt()
    else if (terminal === undefined) {
      assert.equal(printed, text)
      compared++
    } else {
      terminal.shown += text
      const hasPrinted = () => terminal.stdout.length >= terminal.shown.length || terminal.isClosed
      await until(`terminal ${name} shows ${text}`, hasPrinted, PATIENCE_MS)
      assert.equal(terminal.stdout, terminal.shown, `${terminal.stdout}\n${terminal.stderr}`)
      compared++
    }
  }
  // No page shows what a node prints, because that has process ids and paths.
  for (const { command, stdout, shown } of terminals.values())
    if (command !== START) assert.equal(stdout, shown)
  return compared
}

/** Declares the tests. `application` returns the project that README's commands have made, in which its first example has run. */
export function testTutorials(application: () => string): void {
  test("README's config starts a node with README's plugin", async (t) => {
    const cwd = application()
    const [port] = await freePorts(1)
    const withPort = (text: string) => text.replace('4000', String(port))
    const inline = (start: string) => withPort(new RegExp(`\`(${start}.*?)\``).exec(read('README.md'))![1]!)
    const [plugin, config, start] = blocksOf('README.md', 'A core and its plugins')
    for (const { name, text } of [plugin!, config!]) writeFileSync(join(cwd, name), withPort(text))
    const node = type(t, cwd, start!.text)
    const isReady = async () =>
      node.isClosed || (await fetch(`http://localhost:${port}/readyz`).catch(() => undefined))?.ok === true
    await until('the node is ready', isReady, PATIENCE_MS)
    assert.ok(!node.isClosed, node.stdout + node.stderr)

    assert.match(await (await fetch(inline('curl ').slice('curl '.length))).text(), /\btrue\b/)
    const put = inline('npx --no-install concord-kv put ')
    const refused = type(t, cwd, put)
    assert.deepEqual(await refused.closed, [2, null])
    assert.match(refused.stderr, /price: found "cheap", expected a number/)
    await outputOf(t, cwd, put.replace('cheap', '3'))
  })

  test('the commands of start.md print what it shows', async (t) => {
    assert.equal(await follow(t, application(), blocksOf('docs/start.md', 'Put, get and delete')), 9)
  })

  test('the commands of plugins.md run a plugin, test it, pack it, and use the package', async (t) => {
    const cwd = application()
    assert.equal(await follow(t, cwd, blocksOf('docs/plugins.md', 'Hooks')), 2)
    // The last config names the package. The seat is sold already.
    assert.equal(await outputOf(t, cwd, 'node sell.ts'), 'false\nRULE_BROKEN\n')
  })
}
