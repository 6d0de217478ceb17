// scripts/packages.ts, in a repository of its own, with the real npm and a registry in this process.

import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { cpSync, existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { temporary } from '../support/node.ts'
import { environment, root } from './packaging/shell.ts'

async function repository(t: TestContext) {
  const dir = await temporary(t)
  const tarballs = new Map<string, Buffer>()
  const registry = { requests: 0, isDown: false }
  const server = createServer((request, response) => {
    registry.requests++
    if (registry.isDown) request.socket.destroy()
    else response.end(tarballs.get(request.url!))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const env = {
    ...environment(),
    npm_config_registry: url,
    npm_config_noproxy: '127.0.0.1',
    npm_config_cache: join(dir, 'cache'),
    npm_config_fetch_retries: '0',
  }

  function write(file: string, content: string | object): void {
    mkdirSync(dirname(join(dir, file)), { recursive: true })
    writeFileSync(join(dir, file), typeof content === 'string' ? content : JSON.stringify(content))
  }

  /** Publishes a package whose command prints its version, and makes it the only one of the set. */
  function lock(set: string, name: string, version: string): void {
    const bin = { [name]: 'index.js' }
    const nested = { dependencies: { inner: version }, bundleDependencies: ['inner'] }
    write('package/package.json', { name, version, bin, ...nested })
    write('package/index.js', `#!/usr/bin/env node\nrequire('inner')`)
    write('package/node_modules/inner/package.json', { name: 'inner', version })
    write('package/node_modules/inner/index.js', `console.log('${version}')`)
    const tarball = execFileSync('tar', ['-cz', 'package'], { cwd: dir })
    const path = `/${name}/-/${name}-${version}.tgz`
    tarballs.set(path, tarball)
    const integrity = `sha512-${createHash('sha512').update(tarball).digest('base64')}`
    const manifest = { devDependencies: { [name]: version } }
    write(`scripts/packages/${set}/package.json`, manifest)
    write(`scripts/packages/${set}/package-lock.json`, {
      lockfileVersion: 3,
      packages: {
        '': manifest,
        [`node_modules/${name}`]: { version, resolved: url + path, integrity, bin, ...nested, dev: true },
        [`node_modules/${name}/node_modules/inner`]: { version, inBundle: true, dev: true },
      },
    })
  }

  const run = (command: string, ...args: string[]) =>
    new Promise<{ code: unknown; stdout: string; stderr: string }>((resolve) => {
      execFile(command, args, { cwd: dir, env }, (error, stdout, stderr) =>
        resolve({ code: error?.code ?? 0, stdout, stderr }),
      )
    })

  write('package.json', { type: 'module' })
  for (const file of ['scripts/packages.ts', 'scripts/move-files.ts', 'engine/helpers/busy-files.ts'])
    cpSync(join(root, file), join(dir, file))
  lock('first', 'one', '1.0.0')
  lock('second', 'two', '1.0.0')
  return {
    dir,
    registry,
    write,
    lock,
    run,
    install: (...sets: string[]) => run(process.execPath, 'scripts/packages.ts', ...sets),
    /** What the package prints as a command, and when it is imported. */
    versionsOf: async (name: string) => [
      (await run(join(dir, 'node_modules/.bin', name))).stdout.trim(),
      (await run(process.execPath, '--eval', `import('${name}')`)).stdout.trim(),
    ],
  }
}

test('a set is installed once, and again when its lockfile has changed', async (t) => {
  const { dir, install, lock, versionsOf } = await repository(t)
  assert.equal((await install('first')).code, 0)
  assert.deepEqual(await versionsOf('one'), ['1.0.0', '1.0.0'])
  assert.ok(!existsSync(join(dir, 'node_modules/two')))
  assert.deepEqual(await install('first'), { code: 0, stdout: '', stderr: '' })

  lock('first', 'one', '2.0.0')
  assert.equal((await install()).code, 0)
  assert.deepEqual(await versionsOf('one'), ['2.0.0', '2.0.0'])
  assert.deepEqual(await versionsOf('two'), ['1.0.0', '1.0.0'])
})

test('commands that install the same set at once all succeed', async (t) => {
  const { dir, install, versionsOf } = await repository(t)
  for (const { code, stderr } of await Promise.all([1, 2, 3].map(() => install('first'))))
    assert.equal(code, 0, stderr)
  assert.deepEqual(await versionsOf('one'), ['1.0.0', '1.0.0'])
  assert.equal(readdirSync(join(dir, 'node_modules/.packages')).length, 1)
})

test('without the registry the install says what to do, and works later', async (t) => {
  const { install, registry, versionsOf } = await repository(t)
  registry.isDown = true
  const { code, stderr } = await install('first')
  assert.equal(code, 1)
  assert.match(stderr, /could not install scripts\/packages\/first.* must reach the npm registry/)
  registry.isDown = false
  assert.equal((await install('first')).code, 0)
  assert.deepEqual(await versionsOf('one'), ['1.0.0', '1.0.0'])
})

test('a set is usable again after an npm install in the repository', async (t) => {
  const { install, run, versionsOf } = await repository(t)
  await install('first')
  assert.equal((await run('npm', 'install', '--no-audit')).code, 0)
  assert.equal((await install('first')).code, 0)
  assert.deepEqual(await versionsOf('one'), ['1.0.0', '1.0.0'])
})

test("a package that the repository's own install has put there is never replaced", async (t) => {
  const { dir, install, registry, write } = await repository(t)
  write('node_modules/one/package.json', { version: '1.0.0' })
  assert.equal((await install('first')).code, 0)
  write('node_modules/one/package.json', { version: '0.9.0' })
  const { code, stderr } = await install('first')
  assert.deepEqual([code, stderr], [1, 'node_modules/one has version 0.9.0, expected 1.0.0: run "npm ci"\n'])
  assert.match(readFileSync(join(dir, 'node_modules/one/package.json'), 'utf8'), /0\.9\.0/)
  assert.equal(registry.requests, 0)
})

test('an unknown set is refused', async (t) => {
  const { code, stderr } = await (await repository(t)).install('third')
  assert.deepEqual([code, stderr], [2, 'set of packages: found "third", expected one of first, second\n'])
})
