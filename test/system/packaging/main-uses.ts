// What must work however the package was installed. Beyond the README's example, these are the uses that load files of
// the package by their path: threads, child processes, and the console's page.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { until } from '../../support/until.ts'
import { environment, ok, root, run } from './shell.ts'

const readme = readFileSync(join(root, 'README.md'), 'utf8')

/** The one fenced block of the README that contains `text`. */
export function blockWith(text: string): string {
  const found = [...readme.matchAll(/^```.*\n([^]*?)^```$/gm)].filter(([, block]) => block!.includes(text))
  assert.equal(found.length, 1, `one block of the README has ${text}`)
  return found[0]![1]!
}

/** Declares the tests. `application` returns the folder of a project that has the package and fastify. */
export function testMainUses(application: () => string): void {
  function outputOf(file: string, source: string): string {
    writeFileSync(join(application(), file), source)
    const { status, stdout, stderr } = run(process.execPath, [file], application())
    assert.equal(status, 0, stderr)
    // The audit log only warns if it cannot start its own thread.
    assert.doesNotMatch(stderr, /on the thread of the node/)
    return stdout
  }

  test("the README's example prints what the README says", () => {
    assert.equal(outputOf('quickstart.mts', blockWith('nightly-report')), blockWith('new checkout: true'))
  })

  for (const thread of [false, true]) {
    test(`the audit log records a put, with thread: ${thread}`, () => {
      const source = `import { open } from 'concord-kv'
        const plugins = { 'audit-log': { plainKeys: true, deadlineMs: 60_000 } }
        const storage = { dir: 'audited-${thread}' }
        const db = await open({ storage, thread: ${thread}, timeoutMs: 60_000, plugins })
        await db.put('greeting', 'hello')
        const [{ key }] = await Array.fromAsync(db.audit.query({ operation: 'put' }))
        console.log(key, await db.get(key))
        await db.close()`
      assert.equal(outputOf('audited.mjs', source), 'greeting hello\n')
    })
  }

  test('concord dev runs a cluster, and serves the console', async (t) => {
    const cwd = application()
    const concord = join(cwd, 'node_modules/.bin/concord')
    const dev = spawn(concord, ['dev', '-o', 'json'], { cwd, env: environment() })
    t.after(() => dev.kill('SIGKILL'))
    const exit = once(dev, 'exit')
    let output = ''
    for (const stream of [dev.stdout, dev.stderr])
      stream.on('data', (chunk: Buffer) => (output += chunk.toString()))
    const readyLine = (): RegExpExecArray | null => {
      assert.equal(dev.exitCode, null, output)
      return /\{"event":"ready".*\n/.exec(output)
    }
    // Four processes have to start.
    const [ready] = await until('the cluster is ready', readyLine, 180_000)
    const { nodes } = JSON.parse(ready) as { nodes: { data: string; console: string }[] }
    ok(concord, ['put', 'greeting', 'hello', '--data', nodes[0]!.data], cwd)
    assert.match(ok(concord, ['get', 'greeting', '--data', nodes[2]!.data], cwd), /hello/)

    const page = nodes[1]!.console
    assert.match(await (await fetch(page)).text(), /<title>Concord</)
    assert.match(await (await fetch(`${page}/app.js`)).text(), /\/\*! preact/)
    dev.kill('SIGTERM')
    assert.deepEqual(await exit, [0, null], output)
  })
}
