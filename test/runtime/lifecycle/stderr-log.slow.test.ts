// The log on stderr never stops its process, and its last lines arrive.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { temporary } from '../../support/node.ts'

/** Runs `code` with an open store `db`, and with `say(count)`, which logs numbered lines of about 1 KB. */
function run(t: TestContext, stderr: number | 'pipe', code: string) {
  const program = `
    import { open } from ${JSON.stringify(import.meta.resolve('concord-kv'))}
    let log, next = 0
    const talker = { name: 'talker', version: '1.0.0', apiVersion: 1, setup: (ctx) => void (log = ctx.log) }
    const db = await open({ storage: 'memory', use: [talker], plugins: { talker: true } })
    const say = (count) => { while (count-- > 0) log.warn({ said: next++ }, 'x'.repeat(1000)) }
    ${code}`
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
    stdio: ['pipe', 'pipe', stderr],
  })
  if (stderr !== 'pipe') closeSync(stderr)
  t.after(() => void child.kill('SIGKILL'))
  return child
}

async function emptyFile(t: TestContext): Promise<string> {
  const file = join(await temporary(t), 'log')
  writeFileSync(file, '')
  return file
}

const numbersIn = (log: string): number[] =>
  [...log.matchAll(/"said":(\d+)/g)].map(([, said]) => Number(said))
const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at)
const WORK = `say(1000); await db.put('key', 1); await db.close(); say(1)`

test('a process works and ends although stderr refuses every line', async (t) => {
  const child = run(t, openSync(await emptyFile(t), 'r'), WORK)
  assert.deepEqual(await once(child, 'exit'), [0, null])
})

test('a store works and closes although nobody reads stderr', async (t) => {
  const child = run(t, 'pipe', `${WORK}; console.log('closed')`)
  const exited = once(child, 'exit')
  await once(child.stdout!, 'data')
  // On Windows a write to a pipe always blocks, so the exit needs a reader.
  if (process.platform === 'win32') child.stderr!.resume()
  assert.deepEqual(await exited, [0, null])
})

test('a reader that has stalled gets the first 8 MiB in order, and then the new lines', async (t) => {
  const again = `process.stdin.on('data', () => log.warn('again'))`
  const child = run(t, 'pipe', `say(10_000); await db.put('key', 1); ${again}; console.log('written')`)
  await once(child.stdout!, 'data')
  let log = ''
  for await (const chunk of child.stderr!) {
    const more = String(chunk)
    if (log.length < 2 ** 20 && log.length + more.length >= 2 ** 20) child.stdin!.write('.')
    log += more
    if (log.includes('"again"', log.length - more.length - 10)) break
  }
  const numbers = numbersIn(log)
  assert.ok(numbers.length > 7000 && numbers.length < 8000, String(numbers.length))
  assert.deepEqual(numbers, upTo(numbers.length))
})

test('the lines before and during an exit arrive', async (t) => {
  const file = await emptyFile(t)
  await once(
    run(t, openSync(file, 'w'), `process.on('exit', () => say(2)); say(500); process.exit()`),
    'exit',
  )
  assert.deepEqual(numbersIn(readFileSync(file, 'utf8')), upTo(502))
})

test('a file gets every line of a process that logs much in each turn of its event loop', async (t) => {
  const file = await emptyFile(t)
  // Each round lasts until the file has grown, so a slow disk cannot fill the queue.
  const busy = `
    const { fstatSync } = await import('node:fs')
    for (let round = 0; round < 120; round++) {
      const { size } = fstatSync(2)
      say(100)
      do await new Promise(setImmediate)
      while (fstatSync(2).size === size)
    }`
  await once(run(t, openSync(file, 'w'), busy), 'exit')
  assert.equal(numbersIn(readFileSync(file, 'utf8')).length, 12_000)
})
