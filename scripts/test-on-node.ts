// Runs the suite of `npm test` on another version of Node.js, by default the oldest supported one:
//   npm run test:node            npm run test:node -- 26.10
//   npm run test:node -- --platform      the tests, slow or not, that may differ there
//   npm run test:node -- test/system/contract/contract.test.ts      the named files
// Installs that version in a temporary directory, with npm's package `node`. dist/ must be built.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('..', import.meta.url))
const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
const [, major] = />=(\d+)/.exec(manifest.engines.node)!
const given = process.argv.slice(2)
const isVersion = (one: string): boolean => !one.startsWith('-') && !one.includes('/')
const version = given.find(isVersion) ?? `${major}.0.0`
const options = given.filter((one) => !isVersion(one)).join(' ')
const folder = mkdtempSync(join(tmpdir(), 'concord-node-'))

function run(command: string, cwd: string, path = process.env['PATH'] ?? ''): number {
  const env = { ...process.env, PATH: path }
  const done = spawnSync(command, { cwd, env, shell: true, stdio: 'inherit' })
  if (done.error) throw done.error
  return done.status ?? 1
}

try {
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ private: true, allowScripts: { node: true } }))
  process.exitCode =
    run(`npm install --no-audit --no-fund --no-package-lock --loglevel=error node@${version}`, folder) ||
    run(
      `node --version && ${manifest.scripts.test} ${options}`,
      root,
      join(folder, 'node_modules/.bin') + delimiter + process.env['PATH'],
    )
} finally {
  rmSync(folder, { recursive: true, force: true })
}
