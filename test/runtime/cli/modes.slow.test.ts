// A section of `env` whose name is a near miss of the mode, and secrets that only another mode needs.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { temporary } from '../../support/node.ts'
import { cleanEnvironment, commands } from '../../support/cli/command.ts'

const IGNORED = /env\.prod:? is ignored in mode \\?"production/
const env = { prod: { plugins: { auth: true } } }

async function project(t: TestContext, config: object): Promise<string> {
  const cwd = await temporary(t)
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
  return cwd
}

for (const options of [{}, { thread: true }, { shared: true }]) {
  test(`open() with ${JSON.stringify(options)} refuses a near miss of the mode`, async (t) => {
    const cwd = await project(t, { ...options, storage: { dir: './data', fsync: 'never' }, env })
    const entry = JSON.stringify(new URL('../../../dist/runtime/index.js', import.meta.url))
    await writeFile(join(cwd, 'app.mjs'), `await (await (await import(${entry})).open()).close()`)
    const opening = promisify(execFile)(process.execPath, ['app.mjs'], {
      cwd,
      env: cleanEnvironment({ NODE_ENV: 'production' }),
    })
    await assert.rejects(opening, { stderr: IGNORED })
  })
}

test('concord start refuses `env.prod` in mode `production`', async (t) => {
  const { code, stderr } = await commands(t, await project(t, { env }))(['start', '--env', 'production'])
  assert.deepEqual([code, IGNORED.test(stderr)], [2, true])
})

test('config validate reports a near miss of production in every mode but that of the section', async (t) => {
  const run = commands(t, await project(t, { storage: { dir: './data' }, env }))
  for (const mode of ['production', 'development', 'prod']) {
    const { code, stderr } = await run(['config', 'validate', '--env', mode])
    assert.deepEqual([code, IGNORED.test(stderr)], [mode === 'production' ? 9 : 0, mode !== 'prod'], mode)
  }
})

test('config validate --env fails for the mistakes of other modes, but not for their secrets', async (t) => {
  const cwd = await temporary(t)
  const run = commands(t, cwd)
  const cluster = { name: 'a', members: { n1: '10.0.0.1:4100' }, listen: '0.0.0.0:4100' }
  const sections: [production: object, codeInDevelopment: number][] = [
    [{ storage: { postgres: {} } }, 0],
    [{ storage: { postgres: { url: '' } } }, 0],
    [{ cluster }, 0],
    [{ cluster: { ...cluster, secret: '' } }, 0],
    [{ cluster: { ...cluster, members: { n1: '10.0.0.1:4100', n2: '10.0.0.2:4100' } } }, 0],
    [{ cluster: { ...cluster, tls: { ca: 'ca.pem', cert: 'cert.pem', key: 'key.pem' } } }, 0],
    [{ plugins: { backup: { key: '' } } }, 0],
    [{ cluster: { ...cluster, secret: 'short' } }, 9],
    [{ storage: { postgres: {} }, plugins: { backup: { kepCount: 1 } } }, 9],
    [{ cluster, snapshot: { keepBytes: 2 ** 34 } }, 9],
  ]
  for (const [at, [production, expected]] of sections.entries()) {
    await writeFile(
      join(cwd, `${at}.json`),
      JSON.stringify({ storage: { dir: './data' }, env: { production } }),
    )
    const validate = ['config', 'validate', '--config', `${at}.json`]
    const { code, stdout, stderr } = await run([...validate, '--env', 'development', '-o', 'table'])
    assert.equal(code, expected, `${JSON.stringify(production)}: ${stderr}`)
    if (code === 0) {
      assert.match(stderr, /warning: mode production cannot be checked completely/)
      assert.match(stdout, /is valid in the mode development\n/)
    }
    assert.equal((await run([...validate, '--env', 'production'])).code, 9)
    assert.equal((await run(validate)).code, 9)
  }
})

test('config validate names --env if another mode lacks a secret, and does not advise to drop it', async (t) => {
  const cwd = await temporary(t)
  const config = `export default { storage: { dir: 'data' }, env: { production: { plugins: { backup: { key: undefined } } } } }`
  await writeFile(join(cwd, 'concord.config.mjs'), config)
  const { code, stderr } = await commands(t, cwd)(['config', 'validate'])
  assert.equal(code, 9)
  assert.match(stderr, /backup\.key: .*config validate --env development/s)
  assert.doesNotMatch(stderr, /leave it out/)
})
