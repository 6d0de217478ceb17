/**
 * Follows docs/start.md as its reader does. A `ts` block is saved, the commands of an `sh` block are run, and a `text` block is
 * their output. A block with a letter belongs to that terminal, whose process keeps running; `^C` there presses Ctrl-C.
 */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { project } from '../../core/host/project.ts'
import { bin, cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const root = fileURLToPath(new URL('../../../', import.meta.url))
const read = (file: string): string => readFileSync(join(root, file), 'utf8')

const [install, ...blocks] = [...read('docs/start.md').matchAll(/^```(\w+) ?(.*)\n([^]*?)^```$/gm)].map(
  ([, language, name, text]) => ({ language: language!, name: name!, text: text! }),
)

interface Terminal {
  readonly child: ChildProcess
  readonly closed: Promise<unknown>
  stdout: string
  stderr: string
  /** What the page has shown of its output so far. */
  shown: string
}

function type(t: TestContext, cwd: string, command: string): Terminal {
  assert.match(command, /^(?:node|npx concord-kv) /)
  const [program, first, ...rest] = command.split(' ')
  const child = spawn(process.execPath, [program === 'npx' ? bin : first!, ...rest], {
    cwd,
    // The format of a terminal, and time for a slow machine.
    env: cleanEnvironment({ CONCORD_OUTPUT: 'table', CONCORD_TIMEOUT: '60s' }),
  })
  const terminal: Terminal = { child, closed: once(child, 'close'), stdout: '', stderr: '', shown: '' }
  child.stdout.on('data', (chunk: Buffer) => (terminal.stdout += chunk.toString()))
  child.stderr.on('data', (chunk: Buffer) => (terminal.stderr += chunk.toString()))
  atEnd(t, () => (child.kill('SIGKILL'), terminal.closed))
  return terminal
}

async function expectOutput(terminal: Terminal, text: string): Promise<void> {
  terminal.shown += text
  await until(
    `the terminal shows ${text}`,
    () => terminal.stdout.length >= terminal.shown.length || terminal.child.exitCode !== null,
  )
  assert.equal(terminal.stdout, terminal.shown, `${terminal.stdout}\n${terminal.stderr}`)
}

test("start.md installs the package by README's commands, which the tests of packaging run", () => {
  assert.ok(read('README.md').includes(`\`\`\`sh\n${install!.text}\`\`\``))
})

test('the files of start.md compile, and its commands print what it shows', async (t) => {
  const at = project()
  atEnd(t, async () => at[Symbol.dispose]())
  const files = blocks.filter(({ language }) => language === 'ts')
  for (const { name, text } of files) at.write(name, text)
  assert.deepEqual(at.typecheck(files.map(({ name }) => name)), [])
  // The only change: deadlines for a slow machine.
  at.write('store.mts', readFileSync(at.path('store.mts'), 'utf8').replace('open({', '$& timeoutMs: 60_000,'))
  // Run the built package, which starts faster than the sources.
  rmSync(at.path('node_modules/concord-kv'), { recursive: true })
  symlinkSync(root, at.path('node_modules/concord-kv'), 'junction')

  const terminals = new Map<string, Terminal>()
  let printed = ''
  for (const { language, name, text } of blocks) {
    if (language === 'ts') continue
    if (language === 'sh' && name === '') {
      const commands = text.replace('NAME', () => /\S+\.backup\b/.exec(printed)![0])
      printed = ''
      for (const command of commands.trim().split('\n')) {
        const terminal = type(t, at.dir, command)
        assert.deepEqual(await terminal.closed, [0, null], `${command}: ${terminal.stderr}`)
        printed += terminal.stdout
      }
    } else if (language === 'sh') terminals.set(name, type(t, at.dir, text.trim()))
    else if (name === '') assert.equal(printed, text)
    else if (text === '^C\n') {
      terminals.get(name)!.child.kill('SIGINT')
      await terminals.get(name)!.closed
    } else await expectOutput(terminals.get(name)!, text)
  }
  assert.deepEqual([...terminals.keys()], ['A', 'B'])
  for (const { stdout, shown } of terminals.values()) assert.equal(stdout, shown)
})
