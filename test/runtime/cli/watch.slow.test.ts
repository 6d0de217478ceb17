// `concord watch … -- command`, as processes.

import assert from 'node:assert/strict'
import { existsSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { commands, launch, type Ran, type Running } from '../../support/cli/command.ts'

interface Run {
  /** `put a`, for each change; `begin`, `end` of a snapshot. */
  readonly told: readonly string[]
  readonly revision: string
  readonly key: string
  readonly data: string
}

/** Records its input, then does as `how` says. */
const SCRIPT = `
import { appendFileSync, existsSync } from 'node:fs'
import { text } from 'node:stream/consumers'
const [log, how] = process.argv.slice(2)
process.on('SIGTERM', () => {
  appendFileSync(log + '.signals', 'SIGTERM')
  process.exit(0)
})
const batches = (await text(process.stdin)).trim().split('\\n').map((line) => JSON.parse(line))
const told = batches.flatMap(({ changes, snapshot }) =>
  changes.length === 0 ? [snapshot] : changes.map(({ type, key }) => type + ' ' + key))
const { CONCORD_WATCH_REVISION: revision, CONCORD_WATCH_KEY: key, CONCORD_DATA_DIR: data } = process.env
appendFileSync(log, JSON.stringify({ told, revision, key, data }) + '\\n')
while (how === 'wait' && !existsSync(log + '.go')) await new Promise((resolve) => setTimeout(resolve, 10))
if (how === 'fail' && !existsSync(log + '.go')) process.exit(3)
`

class World {
  readonly db: Concord
  readonly cwd: string
  readonly log: string
  readonly #t: TestContext

  constructor(t: TestContext, db: Concord, cwd: string) {
    this.#t = t
    this.db = db
    this.cwd = cwd
    this.log = join(cwd, 'log')
  }

  /** The command, when the flags are the ones for a command of the test's own. */
  watch(flags: readonly string[], how = 'go'): Running {
    return this.launch([...flags, '--', process.execPath, join(this.cwd, 'run.mjs'), this.log, how])
  }

  /** For one that ends by itself. */
  run(...args: readonly string[]): Promise<Ran> {
    return commands(this.#t, this.cwd)(['watch', ...args])
  }

  launch(args: readonly string[]): Running {
    return launch(this.#t, ['watch', '--data', join(this.cwd, 'data'), ...args], { cwd: this.cwd })
  }

  get runs(): Run[] {
    const text = existsSync(this.log) ? readFileSync(this.log, 'utf8') : ''
    return text
      .split('\n')
      .slice(0, -1)
      .map((line) => JSON.parse(line) as Run)
  }

  get told(): readonly (readonly string[])[] {
    return this.runs.map(({ told }) => told)
  }

  /** Lets the commands go on that wait, and those succeed that fail. */
  go(): void {
    writeFileSync(`${this.log}.go`, '')
  }

  position(file: string): number | undefined {
    const path = join(this.cwd, file)
    return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')).revision as number) : undefined
  }
}

async function world(t: TestContext): Promise<World> {
  const cwd = await temporary(t)
  writeFileSync(join(cwd, 'run.mjs'), SCRIPT)
  return new World(t, await fileNode(t, cwd, { plugins: { 'event-stream': true } }), cwd)
}

async function stopped({ child, ended }: Running, signal: NodeJS.Signals = 'SIGTERM'): Promise<Ran> {
  child.kill(signal)
  return ended
}

function assertUsage({ code, stderr }: Ran, why: string): void {
  assert.equal(code, 2)
  assert.ok(stderr.startsWith(`USAGE: ${why}`), stderr)
}

describe('concord watch with a command', { concurrency: 2 }, () => {
  test('runs the command for each change, serially and in order', async (t) => {
    const at = await world(t)
    const { db } = at
    await db.put('a/0', 0)
    const running = at.watch(['a/', '--after', '0', '--except', 'me/'])
    await db.put('a/1', 1)
    await db.put('a/2', 2, { requestId: 'me/1' })
    await db.putMany([
      { key: 'a/3', value: 3 },
      { key: 'a/4', value: 'x'.repeat(300_000) },
    ])
    await until('the command has run three times', () => at.runs.length === 3)
    assert.deepEqual(at.told, [['put a/0'], ['put a/1'], ['put a/3', 'put a/4']])
    assert.deepEqual(
      at.runs.map(({ revision, key }) => [revision, key]),
      [
        ['1', 'a/0'],
        ['2', 'a/1'],
        ['4', ''],
      ],
    )
    assert.equal(at.runs[0]!.data, join(at.cwd, 'data'), 'a concord that it calls asks the same node')
    assert.equal((await stopped(running)).code, 143)
  })

  test('the command gets paths that lead to the same node from any directory', async (t) => {
    const at = await world(t)
    await at.db.put('a', 1)
    const args = ['watch', '--data', 'data', '--after', '0', '--', process.execPath, 'run.mjs', at.log]
    launch(t, args, { cwd: at.cwd })
    await until('the command has run', () => at.runs.length === 1)
    assert.equal(at.runs[0]!.data, join(realpathSync(at.cwd), 'data'))
  })

  test('`concord subscribe` runs the command only for messages', async (t) => {
    const at = await world(t)
    await at.db.publish('orders', 7)
    const script = 'console.log(fs.readFileSync(0, "utf8")); process.exit(3)'
    const args = ['subscribe', 'orders', '--after', '0', '--', process.execPath, '-e', script]
    const { code, stdout } = await launch(t, args, { cwd: at.cwd }).ended
    assert.equal(code, 3)
    assert.partialDeepStrictEqual(JSON.parse(stdout), { messages: [{ message: 7 }] })
  })

  test('with --latest one run gets all changes since the last one', async (t) => {
    const at = await world(t)
    const running = at.watch(['--latest', '--after', '0'], 'wait')
    await at.db.put('k/0', 0)
    await until('the command has run', () => at.runs.length === 1)
    const keys = Array.from({ length: 10 }, (_, one) => `k/${one + 1}`)
    for (const key of keys) await at.db.put(key, 1)
    at.go()
    await until('all changes are delivered', () => at.told.flat().length === 11)
    assert.deepEqual(at.told.flat(), ['put k/0', ...keys.map((key) => `put ${key}`)])
    assert.ok(at.runs.length <= 3, `${at.runs.length} runs`)
    await stopped(running)
  })

  test('runs it once for a snapshot, and only at the first start', async (t) => {
    const at = await world(t)
    await at.db.put('a', 1)
    await at.db.put('b', 1)
    const running = at.watch(['--snapshot', '--state', 'position'])
    await until('the position is saved', () => at.position('position') === 2)
    assert.deepEqual(at.told, [['begin', 'put a', 'put b', 'end']])
    await stopped(running)
    const again = at.watch(['--snapshot', '--state', 'position'])
    await at.db.put('c', 1)
    await until('the position is saved', () => at.position('position') === 3)
    assert.deepEqual(at.told.slice(1), [['put c']], 'not at every start')
    await stopped(again)
  })

  test('a failed run ends the watch, and is repeated after a restart', async (t) => {
    const at = await world(t)
    const flags = ['--state', 'position']
    const first = at.watch(flags, 'fail')
    await until('the position is saved', () => at.position('position') === 0)
    await at.db.put('a', 1)
    const { code, stderr } = await first.ended
    assert.equal(code, 3)
    assert.match(stderr, /^COMMAND_FAILED: \S+ ended with 3 at revision 1\. Try: run the same command again/)
    assert.equal(at.position('position'), 0)
    at.go()
    const second = at.watch(flags, 'fail')
    await until('the position is saved', () => at.position('position') === 1)
    assert.deepEqual(at.told, [['put a'], ['put a']])
    await stopped(second)
  })

  test('with --keep-going a failed run does not end the watch', async (t) => {
    const at = await world(t)
    const running = at.watch(['--after', '0', '--keep-going'], 'fail')
    await at.db.put('a', 1)
    await at.db.put('b', 1)
    await until('the command has run again', () => at.runs.length === 2)
    assert.equal((await stopped(running)).code, 143)
    assert.match(running.stderr(), /ended with 3 at revision 1/)
  })

  test('a signal is passed to the command, and the watch ends after its run', async (t) => {
    const at = await world(t)
    const running = at.watch(['--after', '0', '--state', 'position'], 'wait')
    await at.db.put('a', 1)
    await at.db.put('b', 1)
    await until('the command has run', () => at.runs.length === 1)
    const { code } = await stopped(running)
    assert.equal(code, 143)
    assert.equal(readFileSync(`${at.log}.signals`, 'utf8'), 'SIGTERM')
    assert.deepEqual([at.told, at.position('position')], [[['put a']], 1], 'what succeeded is not repeated')
  })

  test('a command may leave its stdin unread', async (t) => {
    const at = await world(t)
    await at.db.put('a', 'x'.repeat(900_000))
    const flags = ['--after', '0', '--state', 'position', '--']
    const running = at.launch([...flags, process.execPath, '-e', ''])
    await until('the position is saved', () => at.position('position') === 1)
    await stopped(running)
  })
})

test('a watch reports on stderr that it has lost its node, and that it has one again', async (t) => {
  const at = await world(t)
  await at.db.put('before', 1)
  const watch = at.launch(['--after', '0'])
  let stdout = ''
  watch.child.stdout!.on('data', (chunk: Buffer) => (stdout += chunk.toString()))
  await until('the first change is printed', () => stdout.includes('before'))
  await at.db.close()
  await until('the loss is reported', () => watch.stderr().includes('lost the node at revision 1'))
  assert.doesNotMatch(watch.stderr(), /connected again/)
  const db = await fileNode(t, at.cwd, { plugins: { 'event-stream': true } })
  await until('the return is reported', () => watch.stderr().includes('connected again, at revision 1'))
  await db.put('later', 1)
  await until('the next change is printed', () => stdout.includes('later'))
})

test('a prefix that begins with a dash is written after --', async (t) => {
  const at = await world(t)
  await at.db.put('-a/1', 1)
  const running = at.launch(['--after', '0', '-o', 'jsonl', '--', '-a/'])
  let printed = ''
  running.child.stdout!.on('data', (chunk) => (printed += chunk))
  await until('the change is printed', () => printed.includes('"key":"-a/1"'))
  await stopped(running)
})

// One after another: they share a process.
describe('concord watch refuses', () => {
  test('a position that is damaged, or of another cluster, with its file', async (t) => {
    const at = await world(t)
    for (const text of ['', '{"format":"concord-watch/1","revi', '[1]', 'null', '{"revision":4}']) {
      writeFileSync(join(at.cwd, 'position'), text)
      const ran = await at.run('--state', 'position', '--', 'never')
      assertUsage(ran, '--state: position does not hold the position of a watch')
    }
    writeFileSync(join(at.cwd, 'position'), '{"format":"concord-watch/1","clusterId":"other","revision":4}')
    const { code, stderr } = await at.run('--state', 'position', '--', 'never')
    assert.equal(code, 2)
    assert.match(
      stderr,
      /position holds a position in cluster other, and this is cluster \S+\. Try: --snapshot/,
    )
    const { clusterId } = await at.db.status()
    const lost = JSON.stringify({ format: 'concord-watch/1', clusterId, revision: 9 })
    writeFileSync(join(at.cwd, 'position'), lost)
    const unknown = await at.run('--state', 'position', '--', 'never')
    assert.equal(unknown.code, 2, 'the same command would fail again')
    assert.match(unknown.stderr, /^REVISION_UNKNOWN: .* Watch with --snapshot/)
    const running = at.watch(['--state', 'position', '--snapshot'])
    await until('the position is saved', () => at.position('position') === 0)
    assert.deepEqual(at.told, [['begin', 'end']], 'a snapshot, and nothing in it')
    await stopped(running)
  })

  test('a position from another history is refused, although the store has its revision', async (t) => {
    const at = await world(t)
    const { revision } = await at.db.put('a', 1)
    const first = at.watch(['--state', 'position', '--after', '0'])
    await until('the position is saved', () => at.position('position') === revision)
    await stopped(first)
    const path = join(at.cwd, 'position')
    const position = JSON.parse(readFileSync(path, 'utf8')) as { readonly mark: string }
    writeFileSync(path, JSON.stringify({ ...position, mark: `${position.mark}1` }))
    const { code, stderr } = await at.run('--state', 'position', '--', 'never')
    assert.equal(code, 2)
    assert.match(stderr, /^REVISION_UNKNOWN: .* is from another history/)
  })

  test('flags without a command, and an unknown command', async (t) => {
    const at = await world(t)
    await at.db.put('a', 1)
    const { code, stderr } = await at.run('--after', '0', '--', 'no-such-program')
    assert.deepEqual([code, stderr], [127, 'COMMAND_FAILED: no-such-program: program not found.\n'])
    assert.equal((await at.run('--after', '0', '--', at.cwd)).code, 126, 'a directory cannot be run')
    assertUsage(await at.run('--state', 'position'), '--state: found no command')
    assertUsage(await at.run('--'), '--: found nothing after it')
  })
})
