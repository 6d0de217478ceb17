// Applications that a bundler has combined with Concord and its dependencies, without settings for Concord,
// and that are then run: first without the optional packages, then with them.

import assert from 'node:assert/strict'
import { cpSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { variants } from '../../support/repeats.ts'
import { installNext } from './installations.ts'
import { configureStore, writeFilesOf } from './manual-files.ts'
import { CACHE_BYTES, testNextCache } from './next-cache.ts'
import { QUICK_BUILD, buildNext, startNext } from './next-server.ts'
import { INSTALL, ok, tool } from './shell.ts'

const MISSING = 'plugin "http" needs fastify: npm install fastify@5'

let temp = ''
let project = ''

before(async () => {
  temp = mkdtempSync(join(tmpdir(), 'concord-bundled-'))
  project = join(temp, 'application')
  await installNext(project, '16')
  cpSync(fileURLToPath(new URL('fixtures/bundled', import.meta.url)), project, { recursive: true })
  writeFilesOf('docs/bundling.md', project)
  configureNext('const base = {}', { turbopackMinify: true })
  // prettier-ignore
  ok('npm', [
    ...INSTALL, '--ignore-scripts', 'webpack@5', 'webpack-cli', 'rollup', '@rollup/plugin-node-resolve',
    '@rollup/plugin-commonjs', '@rollup/plugin-json',
  ], project)
})

after(() => {
  rmSync(temp, { recursive: true, force: true })
})

/** @param base code that declares `base`, the application's own settings. */
function configureNext(base: string, settings: object = {}): void {
  // The two builds differ too much to share a cache.
  const own = { turbopackFileSystemCacheForBuild: false, cpus: 1, agentUpgrade: false }
  const experimental = JSON.stringify({ ...QUICK_BUILD, ...own, ...settings })
  writeFileSync(
    join(project, 'next.config.js'),
    `${base}\nexport default { ...base, experimental: ${experimental} }`,
  )
}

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
  tool(join(project, 'node_modules/.bin', command!), [...rest, ...more], project)
  return output(join(out, file))
}

/** What two routes answer when `next build` has built them, and `next start` serves them on this machine alone. */
async function servedByNext(): Promise<unknown[]> {
  await buildNext(project)
  const server = await startNext(project, { DATA_DIR: join(temp, 'next.data') })
  try {
    const answers = []
    for (const path of ['hits', 'hits', 'store']) {
      answers.push(await (await fetch(`${server.url}/api/${path}`, { method: 'POST' })).json())
    }
    return answers
  } finally {
    await server.stop('SIGTERM')
  }
}

describe('without the optional packages', () => {
  const said = `hello 1970-01-01T00:00:00.000Z from-the-config ${MISSING}\n`

  // Rollup takes three times as long, and the next test runs it without these packages too.
  for (const by of variants<keyof typeof BUNDLERS>(['webpack'], ['rollup'])) {
    const options = by === 'webpack' ? ['--mode', 'production', '--no-optimization-minimize'] : []
    test(by, () => assert.equal(built(by, 'without', ...options), said))
  }

  test('Rollup, where the entry awaits open() and connect() at its top level', () => {
    const out = join(temp, 'rollup-awaited')
    const [command, , ...rest] = BUNDLERS.rollup.args(out)
    tool(join(project, 'node_modules/.bin', command!), ['awaited.mjs', ...rest], project)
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
  // webpack's minifier takes five times as long as the build. The first build of Next.js is always minified.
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
    // The second build of Next.js also has the cache handler, and pages that use it.
    cpSync(fileURLToPath(new URL('fixtures/next-cache', import.meta.url)), project, { recursive: true })
    writeFilesOf('docs/guides/cache.md', project)
    renameSync(join(project, 'next.config.js'), join(project, 'manual.config.js'))
    configureNext(`import base from './manual.config.js'`)
    configureStore(project, `plugins: { cache: { maxBytes: ${CACHE_BYTES} } }`)
  })

  for (const by of ['webpack', 'rollup'] as const) {
    const options = by === 'webpack' ? ['--mode', 'development'] : []
    test(by, () => assert.equal(built(by, 'with', ...options), said))
  }

  test('Next.js, where the data of the last run is still there', async () => {
    assert.deepEqual(await servedByNext(), [3, 4, ['from-the-config', 200]])
  })

  describe('Next.js, two instances of that build with one cache', () => testNextCache(() => project))
})
