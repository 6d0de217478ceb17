// Applications that a bundler has combined with Concord and its dependencies, without settings for Concord,
// and that are then run: first without the optional packages, then with them.

import assert from 'node:assert/strict'
import { type ChildProcessByStdio, spawn } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { once } from 'node:events'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { Readable } from 'node:stream'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { variants } from '../../support/repeats.ts'
import { environment, INSTALL, ok, pack, root } from './shell.ts'

const MISSING = 'plugin "http" needs fastify: npm install fastify@5'

let temp = ''
let project = ''

before(() => {
  temp = mkdtempSync(join(tmpdir(), 'concord-bundled-'))
  project = join(temp, 'application')
  cpSync(fileURLToPath(new URL('fixtures/bundled', import.meta.url)), project, { recursive: true })
  const page = readFileSync(join(root, 'docs/bundling.md'), 'utf8')
  const blocks = [...page.matchAll(/^```js (.+)\n([^]*?)^```$/gm)]
  assert.equal(blocks.length, 2)
  for (const [, name, text] of blocks) {
    mkdirSync(dirname(join(project, name!)), { recursive: true })
    writeFileSync(join(project, name!), text!)
  }
  writeFileSync(join(project, 'package.json'), JSON.stringify({ name: 'application', type: 'module' }))
  // prettier-ignore
  ok('npm', [
    ...INSTALL, '--ignore-scripts', pack(temp), 'webpack@5', 'webpack-cli', 'rollup', '@rollup/plugin-node-resolve',
    '@rollup/plugin-commonjs', '@rollup/plugin-json', 'next@16', 'react', 'react-dom',
  ], project)
})

after(() => {
  rmSync(temp, { recursive: true, force: true })
})

/** Runs a bundle from where no package is beside it, in the directory of the application. */
function output(bundle: string): string {
  return ok(process.execPath, [bundle, join(temp, `${bundle}.data`)], project)
}

const BUNDLERS = {
  webpack: {
    args: (out: string) => ['webpack', '--entry', './app.mjs', '--target', 'node', '-o', out],
    file: 'main.js',
  },
  rollup: {
    args: (out: string) => [
      'rollup',
      'app.mjs',
      '-p',
      'node-resolve',
      '-p',
      'commonjs',
      '-p',
      'json',
      '-d',
      out,
    ],
    file: 'app.js',
  },
} as const

/** What the application says when webpack, or Rollup, has built it. */
function built(by: keyof typeof BUNDLERS, name: string, ...more: string[]): string {
  const { args, file } = BUNDLERS[by]
  const out = join(temp, `${by}-${name}`)
  const [command, ...rest] = args(out)
  ok(join(project, 'node_modules/.bin', command!), [...rest, ...more], project)
  return output(join(out, file))
}

/** Reads all that a server prints, so that it never waits for a reader. Rejects when the server ends before it is up. */
function urlSaidBy(server: ChildProcessByStdio<null, Readable, Readable>): Promise<string> {
  return new Promise((resolve, reject) => {
    let said = ''
    for (const stream of [server.stdout, server.stderr]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        said += text
        const [url] = /http:\/\/127\.0\.0\.1:[1-9]\d*/.exec(said) ?? []
        if (url !== undefined) resolve(url)
      })
    }
    server.on('error', reject).on('exit', () => reject(new Error(`the server has ended: ${said}`)))
  })
}

/** What two routes answer when `next build` has built them, and `next start` serves them on this machine alone. */
async function servedByNext(): Promise<unknown[]> {
  const next = join(project, 'node_modules/next/dist/bin/next')
  ok(process.execPath, [next, 'build'], project)
  const server = spawn(process.execPath, [next, 'start', '-H', '127.0.0.1', '-p', '0'], {
    cwd: project,
    env: { ...environment(), DATA_DIR: join(temp, 'next.data') },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  try {
    const url = await urlSaidBy(server)
    const answers = []
    for (const path of ['hits', 'hits', 'store']) {
      answers.push(await (await fetch(`${url}/api/${path}`, { method: 'POST' })).json())
    }
    return answers
  } finally {
    server.kill()
    if (server.exitCode === null && server.signalCode === null) await once(server, 'exit')
  }
}

describe('without the optional packages', () => {
  const said = `hello 1970-01-01T00:00:00.000Z from-the-config ${MISSING}\n`

  test('webpack', () => {
    assert.equal(built('webpack', 'without', '--mode', 'production', '--no-optimization-minimize'), said)
  })

  test('Rollup', () => {
    assert.equal(built('rollup', 'without'), said)
  })

  test('Rollup, where the entry awaits open() and connect() at its top level', () => {
    const out = join(temp, 'rollup-awaited')
    const [command, , ...rest] = BUNDLERS.rollup.args(out)
    ok(join(project, 'node_modules/.bin', command!), ['awaited.mjs', ...rest], project)
    assert.equal(output(join(out, 'awaited.js')), 'hello hello\n')
  })

  test('Next.js, with the routes of docs/bundling.md', async () => {
    assert.deepEqual(await servedByNext(), [1, 2, MISSING])
  })
})

test('webpack, with tracing by the application and no exporters: no package of OpenTelemetry is missing', () => {
  ok('npm', [...INSTALL, '--ignore-scripts', '@opentelemetry/api@1'], project)
  const out = join(temp, 'webpack-traced')
  const webpack = join(project, 'node_modules/.bin/webpack')
  // webpack's minifier takes five times as long as the build. The bundles of Next.js are always minified.
  for (const minimize of variants(['--no-optimization-minimize'], ['--optimization-minimize'])) {
    const said = ok(webpack, ['--entry', './traced.mjs', '--target', 'node', '-o', out, minimize], project)
    assert.doesNotMatch(said, /resolve '@(?:opentelemetry|grpc)/)
    assert.match(
      output(join(out, 'main.js')),
      /^concord\.api\.put .*'otlp' needs @opentelemetry\/\S+(?:(?:,| and) @opentelemetry\/\S+)*: npm install @opentelemetry/,
    )
  }
})

describe('with the optional packages', () => {
  const said = 'hello 1970-01-01T00:00:00.000Z from-the-config 200 200\n'

  before(() => {
    ok('npm', [...INSTALL, '--ignore-scripts', 'fastify@5', 'swagger-ui-dist@5'], project)
  })

  test('webpack', () => {
    assert.equal(built('webpack', 'with', '--mode', 'development'), said)
  })

  test('Rollup', () => {
    assert.equal(built('rollup', 'with'), said)
  })

  test('Next.js, where the data of the last run is still there', async () => {
    assert.deepEqual(await servedByNext(), [3, 4, ['from-the-config', 200]])
  })
})
