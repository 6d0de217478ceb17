// pm2 from npm, with its daemon and the application of docs/examples/pm2 in a temporary directory.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cpSync, existsSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { promisify } from 'node:util'
import { buildSync } from 'esbuild'
import manifest from '../../../package.json' with { type: 'json' }
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { INSTALL, environment, ok, root } from '../packaging/shell.ts'
import { IS_NEWEST } from '../packaging/versions.ts'

const PM2 = IS_NEWEST ? 'pm2@latest' : 'pm2@7.0.4'

/**
 * The config of the example, without what only costs CPU time: metrics, source maps, and calls of `git` and `ps`. Its limits
 * are raised like `TIMEOUT_MS`.
 */
const CONFIG = `
const [app] = require('./ecosystem.config.cjs').apps
const savings = { pmx: false, disable_source_map_support: true, vizion: false, treekill: false }
module.exports = { apps: [{ ...app, ...savings, listen_timeout: 400_000, kill_timeout: 400_000 }] }
`

export interface Pm2 {
  readonly dir: string
  /** Runs the `pm2` command; rejects if it fails. */
  run(...args: string[]): Promise<unknown>
  /** What all workers have written so far. */
  log(stream: 'out' | 'error'): string
  /** CPU time of the daemon and of the workers that have ended. */
  cpuSeconds(): number
}

/** @param variables for the workers. */
export async function installPm2(t: TestContext, variables: Readonly<Record<string, string>>): Promise<Pm2> {
  const dir = await temporary(t)
  const home = join(dir, '.pm2')
  cpSync(join(root, 'docs/examples/pm2'), dir, { recursive: true })
  writeFileSync(join(dir, 'package.json'), '{ "type": "module" }')
  writeFileSync(join(dir, 'test.config.cjs'), CONFIG)
  ok('npm', [...INSTALL, '--prefer-offline', '--ignore-scripts', PM2], dir)
  symlinkSync(root, join(dir, 'node_modules/concord-kv'))
  for (const name of ['express', 'express-session'])
    symlinkSync(join(root, 'node_modules', name), join(dir, 'node_modules', name))

  const inherited = Object.entries(environment()).filter(
    ([name]) => !/^(?:PM2_|KEYMETRICS_|CONCORD_|NODE_DISABLE_COMPILE_CACHE)/.test(name),
  )
  const env = {
    ...Object.fromEntries(inherited),
    PM2_HOME: home,
    // No version check at the first start nor later, and no agent for pm2.io.
    PM2_DISCRETE_MODE: 'true',
    PM2_DISABLE_VERSION_CHECK: 'true',
    PM2_NO_INTERACTION: 'true',
    // Starting the workers is most of the cost.
    NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'] ?? join(dir, 'compile-cache'),
    ...variables,
  }
  const run = (...args: string[]): Promise<unknown> =>
    promisify(execFile)(process.execPath, ['node_modules/pm2/bin/pm2', ...args], { cwd: dir, env })
  const read = (path: string): string => (existsSync(path) ? readFileSync(path, 'utf8') : '')
  const daemon = (): string => read(join(home, 'pm2.pid')).trim()

  atEnd(t, async () => {
    const pid = daemon()
    if (pid === '') return
    // The daemon leads a process group, which its workers share.
    if (statOf(pid) !== undefined) process.kill(-Number(pid), 'SIGKILL')
    const workers = [...read(join(home, 'logs/app-out.log')).matchAll(/worker (\d+)/g)].map(
      ([, each]) => each!,
    )
    await until('pm2 and its workers have ended', () => [pid, ...workers].every((each) => !statOf(each)))
  })
  return {
    dir,
    run,
    log: (stream) => read(join(home, `logs/app-${stream}.log`)),
    cpuSeconds: () =>
      statOf(daemon())!
        .slice(11, 15)
        .reduce((sum, ticks) => sum + Number(ticks), 0) / 100,
  }
}

/** The example, or a later release of it with more plugins. */
export type Release = 'example' | 'more-plugins'

/**
 * Every request needs `query`. The slice of `idle` is active from the start of the node, like that of `coordination`.
 * A run by hand lasts until a second after its worker was told to stop.
 */
function withMorePlugins(source: string): string {
  const changes = [
    ['import { open }', "import { definePlugin } from 'concord-kv/plugin'\nimport { open }"],
    [
      'plugins: { coordination: true },',
      `use: [definePlugin({ name: 'idle', version: '1.0.0', apiVersion: 1, slice: { version: 1, settings: () => ({}), apply() {} }, setup() {} })],
      plugins: { coordination: true, query: true, idle: true },`,
    ],
    [
      'const app = express()',
      "$&\napp.use((_, __, next) => db.count({ prefix: 'flags/' }).then(() => next()))",
    ],
    [
      'async ({ plannedAt, guard }) => {',
      `async ({ plannedAt, guard, isManual }) => {
      if (isManual) {
        console.log('worker', process.pid, 'runs a long job')
        await once(stopping.signal, 'abort')
        await new Promise((resolve) => setTimeout(resolve, 1000))
        return void (await db.put('long-job', 'done', { guard }))
      }`,
    ],
  ] as const
  return changes.reduce((text, [from, to]) => {
    assert.ok(text.includes(from), from)
    return text.replace(from, to)
  }, source)
}

/** Call it before any request: it blocks this process for longer than a server keeps an idle connection. */
export function bundleReleases(dir: string): void {
  const source = readFileSync(join(root, 'docs/examples/pm2/app.ts'), 'utf8')
  bundle(source, dir, join(dir, 'example.js'))
  bundle(withMorePlugins(source), dir, join(dir, 'more-plugins.js'))
}

/** Replaces the application by a bundle, for workers that start from now on: that takes half the CPU time. */
export function deployBundle(dir: string, release: Release): void {
  writeFileSync(join(dir, 'app.ts'), `import './${release}.js'\n`)
}

function bundle(contents: string, resolveDir: string, outfile: string): void {
  buildSync({
    stdin: { contents, resolveDir, loader: 'ts' },
    outfile,
    bundle: true,
    minifyWhitespace: true,
    platform: 'node',
    format: 'esm',
    external: [...Object.keys(manifest.peerDependencies), 'typescript'],
    banner: {
      js: "import { createRequire as __require0 } from 'node:module'; const require = __require0(import.meta.url);",
    },
    logLevel: 'error',
  })
}

/** The fields of /proc/PID/stat from the state on; undefined if the process has ended. */
function statOf(pid: string): string[] | undefined {
  try {
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1)!.split(' ')
    return fields[0] === 'Z' ? undefined : fields
  } catch {
    return undefined
  }
}
