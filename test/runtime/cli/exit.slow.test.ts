// A command exits with 0 only after its verb has finished and its output is written whole.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { bin, cleanEnvironment, launch } from '../../support/cli/command.ts'
import { needs } from '../../support/features.ts'
import { fileNode, temporary } from '../../support/node.ts'

const PLUGIN = new URL('../../../dist/engine/plugin.js', import.meta.url).href

async function projectWithNode(t: TestContext): Promise<string> {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { 'event-stream': true } })
  await db.put('large', 'x'.repeat(40_000))
  return cwd
}

test('output that a file takes only in part is an error', needs('a POSIX shell'), async (t) => {
  const cwd = await projectWithNode(t)
  const run = (verb: string, blocks: string) =>
    new Promise<{ code: unknown; stderr: string }>((resolve) => {
      const line = `ulimit -f ${blocks}; exec "$0" "$1" ${verb} --timeout 60s > out`
      // The limit would also cut the files of the tests' caches.
      const env = { ...cleanEnvironment(), NODE_OPTIONS: '', NODE_DISABLE_COMPILE_CACHE: '1' }
      execFile('sh', ['-c', line, process.execPath, bin], { cwd, env }, (error, _, stderr) =>
        resolve({ code: error?.code ?? 0, stderr }),
      )
    })
  for (const verb of ['export', 'get large --raw', 'history large']) {
    const { code, stderr } = await run(verb, '16')
    assert.equal(code, 1, verb)
    assert.match(stderr, /^OUTPUT_FAILED: the output is incomplete: EFBIG.*\n$/)
  }
  assert.equal((await run('get large --raw', '1000')).code, 0)
  assert.equal(await readFile(join(cwd, 'out'), 'utf8'), 'x'.repeat(40_000))
})

test('a closed pipe ends a stream quietly, and hides no failure', async (t) => {
  const cwd = await projectWithNode(t)
  const unread = (...args: string[]) => {
    const { child, ended } = launch(t, args, { cwd })
    child.stdout!.destroy()
    return ended
  }
  for (const args of [['export'], ['list'], ['get', 'large'], ['watch', '--snapshot']]) {
    const { code, stderr } = await unread(...args)
    assert.deepEqual({ code, stderr }, { code: 0, stderr: '' }, args[0])
  }
  assert.equal((await unread('put', 'large', '1', '--if-absent')).code, 6)
})

test('a verb that does not finish is an error, and a destructive one finishes without a reader', async (t) => {
  const cwd = await temporary(t)
  const config = `
    import { definePlugin } from ${JSON.stringify(PLUGIN)}
    const verb = (name, runStandalone) => ({ name, summary: name, run() {}, runStandalone })
    const commands = [
      verb('acme sleep', ({ clock }) => new Promise((resolve) => clock.after(600_000, resolve))),
      verb('acme quit', () => process.exit(0)),
      { ...verb('acme wipe', wipe), confirm: 'Wipe?', isText: true },
    ]
    async function* wipe({ hint }) {
      for (let step = 0; step < 20; step++) yield await new Promise((resolve) => setImmediate(resolve, 'step'))
      hint('wiped')
    }
    const acme = definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, setup() {}, commands })
    export default { use: [acme], plugins: { acme: true } }`
  await writeFile(join(cwd, 'concord.config.mjs'), config)
  const { child, ended } = launch(t, ['acme', 'wipe'], { cwd })
  child.stdout!.destroy()
  assert.partialDeepStrictEqual(await ended, { code: 0, stderr: 'wiped\n' })
  for (const verb of ['sleep', 'quit']) {
    const { code, stderr } = await launch(t, ['acme', verb], { cwd }).ended
    assert.match(stderr, /^UNFINISHED: the process ended before the verb had finished/)
    assert.equal(code, 1)
  }
})

test('a timer of the config keeps no command alive, and what it logs stays out of the output', async (t) => {
  const cwd = await projectWithNode(t)
  const config = `
    setInterval(() => {}, 1000)
    process.on('exit', () => console.log('disconnected'))
    export default { plugins: { 'event-stream': true } }`
  await writeFile(join(cwd, 'concord.config.mjs'), config)
  const history = await launch(t, ['history', 'large', '--timeout', '60s'], { cwd }).ended
  assert.equal(JSON.parse(history.stdout).changes.length, 1)
  assert.equal((await launch(t, ['help'], { cwd }).ended).code, 0)
  assert.equal((await launch(t, ['nonsense'], { cwd }).ended).code, 2)
})

test("the verb of an application's plugin may finish work after it has returned", async (t) => {
  const cwd = await temporary(t)
  const config = `
    import { definePlugin } from ${JSON.stringify(PLUGIN)}
    const runStandalone = () => void setTimeout(console.log, 500, 'late')
    const commands = [{ name: 'acme later', summary: 'Later', run() {}, runStandalone }]
    const acme = definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, setup() {}, commands })
    export default { use: [acme], plugins: { acme: true } }`
  await writeFile(join(cwd, 'concord.config.mjs'), config)
  assert.partialDeepStrictEqual(await launch(t, ['acme', 'later'], { cwd }).ended, {
    code: 0,
    stdout: 'late\n',
  })
})
