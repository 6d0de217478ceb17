// The tarball, and the installations that are too costly to repeat in each test file.

import assert from 'node:assert/strict'
import { cpSync, existsSync, globSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { INSTALL, ok, root } from './shell.ts'

const runDir = process.env['TEST_RUN_DIR'] ?? ownRunDir()

/** For a file that runs without scripts/test.ts. */
function ownRunDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'concord-installations-'))
  process.on('exit', () => rmSync(dir, { recursive: true, force: true }))
  return dir
}

/** A directory that the first test file to ask for it fills, while the others wait. */
async function oncePerRun(name: string, fill: (dir: string) => void): Promise<string> {
  const dir = join(runDir, name)
  const [ready, failed] = [`${dir}.ready`, `${dir}.failed`]
  const isFirst = mkdirSync(dir, { recursive: true }) !== undefined
  if (isFirst) {
    try {
      fill(dir)
      writeFileSync(ready, '')
    } catch (error) {
      writeFileSync(failed, '')
      throw error
    }
  }
  const deadline = Date.now() + 660_000
  while (!existsSync(ready)) {
    assert.ok(!existsSync(failed) && Date.now() < deadline, `another test file has failed to make ${name}`)
    await setTimeout(200)
  }
  return dir
}

const tarballIn = (dir: string): string => join(dir, globSync('*.tgz', { cwd: dir })[0]!)

/** Packs the existing dist/ with `npm pack`, once per run, and returns the path of the tarball. */
export async function pack(): Promise<string> {
  const args = ['pack', '--ignore-scripts', '--loglevel=error', '--pack-destination']
  return tarballIn(await oncePerRun('tarball', (dir) => ok('npm', [...args, dir], root)))
}

/** Makes a project with the package and Next.js. The installed files are hard links: add packages, but edit none. */
export async function installNext(project: string, version: string): Promise<void> {
  const tarball = await pack()
  const original = await oncePerRun(`next-${version}`, (dir) => {
    // npm records the path of a tarball relative to the project.
    cpSync(tarball, join(dir, 'concord.tgz'))
    writeFileSync(join(dir, 'package.json'), JSON.stringify({ name: 'application', type: 'module' }))
    ok('npm', [...INSTALL, '--ignore-scripts', './concord.tgz', `next@${version}`, 'react', 'react-dom'], dir)
  })
  // Only GNU's cp can be relied on to link a tree that has symbolic links.
  ok('cp', [process.platform === 'linux' ? '-al' : '-a', original, project], runDir)
  // npm overwrites these in place.
  for (const file of ['package.json', 'node_modules/.package-lock.json']) {
    rmSync(join(project, file), { force: true })
    if (existsSync(join(original, file))) cpSync(join(original, file), join(project, file))
  }
}

/** The path of another Node.js. Only the program is unpacked, without its thousands of header files. */
export async function downloadNode(version: string): Promise<string> {
  const system = `${process.platform}-${process.arch}`
  const name = system === 'darwin-arm64' ? `node-bin-${system}` : `node-${system}`
  const program = 'package/bin/node'
  const unpacked = await oncePerRun(`node-${version}`, (dir) => {
    ok('npm', ['pack', '--loglevel=error', `${name}@${version}`], dir)
    ok('tar', ['-xzf', tarballIn(dir), program], dir)
  })
  return join(unpacked, program)
}
