// Runs the unit tests of docs/testing.md under vitest and jest: six copies of its test file, in three workers.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { environment, root } from './shell.ts'

const page = readFileSync(join(root, 'docs/testing.md'), 'utf8')
const block = (heading: string): string => page.split(`\`\`\`${heading}\n`)[1]!.split('```')[0]!

const WITH_PLUGINS = `import { open } from 'concord-kv'

test('plugins', async () => {
  const plugins = { auth: { embedded: 'trusted' }, backup: true, coordination: true, prometheus: { port: 0 }, query: true }
  const db = await open({ storage: { dir: 'data' }, timeoutMs: 60_000, plugins })
  try {
    await db.lock('job', () => db.put('users/a', { city: 'Oslo' }))
    await db.backup.create()
    expect(await db.backup.list()).toHaveLength(1)
    expect(await db.roles.list()).not.toHaveLength(0)
    await db.indexes.create({ name: 'city', prefix: 'users/', path: 'city' })
    expect(await db.indexes.list()).toHaveLength(1)
  } finally {
    await db.close()
  }
})
`

/** Declares the tests. `application` returns the folder of a project that has the package, vitest and jest. */
export function testUnitTests(application: () => string): void {
  for (const runner of ['vitest', 'jest']) {
    test(`the unit tests of docs/testing.md pass under ${runner}, in several workers`, () => {
      const cwd = mkdtempSync(join(application(), `${runner}-`))
      writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }')
      writeFileSync(join(cwd, 'store.js'), block('js store.js'))
      for (let copy = 1; copy <= 6; copy++)
        writeFileSync(join(cwd, `visits-${copy}.test.js`), block('js visits.test.js'))
      const command = block('sh')
        .split('\n')
        .find((line) => line.includes(`npx ${runner}`))!
        .replace('npx ', '../node_modules/.bin/')
      const { status, stdout, stderr } = spawnSync(`${command} --maxWorkers=3 --testTimeout=120000`, {
        cwd,
        shell: true,
        encoding: 'utf8',
        // jest keeps its cache in the temporary directory.
        env: { ...environment(), TMPDIR: application() },
      })
      assert.equal(status, 0, stdout + stderr)
      assert.match(stdout + stderr, /Tests:? +6 passed/)
      assert.ok(!existsSync(join(cwd, 'data')))
    })
  }

  test("a store with plugins runs in jest's jsdom, which replaces or lacks globals of Node.js", () => {
    const cwd = mkdtempSync(join(application(), 'jsdom-'))
    writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }')
    writeFileSync(join(cwd, 'plugins.test.js'), WITH_PLUGINS)
    const jest = join(application(), 'node_modules/jest/bin/jest.js')
    const { status, stdout, stderr } = spawnSync(
      process.execPath,
      ['--experimental-vm-modules', jest, '--env=jsdom', '--testTimeout=120000'],
      {
        cwd,
        encoding: 'utf8',
        env: { ...environment(), TMPDIR: application() },
      },
    )
    assert.equal(status, 0, stdout + stderr)
    assert.match(stderr, /Tests: +1 passed/)
  })
}
