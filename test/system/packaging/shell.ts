// Commands as they run in a project of a user's: away from this repository, its node_modules and npm's variables.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { delimiter, dirname } from 'node:path'
import { fileURLToPath } from 'node:url'
import { IS_NEWEST, PUBLISHED_BEFORE } from './versions.ts'

export const root = fileURLToPath(new URL('../../..', import.meta.url))

/** Installs what is said, with no more than errors on the screen. */
export const INSTALL = [
  'install',
  '--no-audit',
  '--no-fund',
  '--no-package-lock',
  '--loglevel=error',
] as const

/** Options of Node.js for a tool that allocates much, and ends before the optimizing compiler pays off. */
const SHORT_RUN = ['--no-opt', '--min-semi-space-size=32'] as const

/** The environment of such a command; `node` is the one that runs this test. */
export function environment(): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = {
    ...process.env,
    NO_COLOR: '1',
    NEXT_TELEMETRY_DISABLED: '1',
    npm_config_update_notifier: 'false',
    npm_config_audit: 'false',
    npm_config_fund: 'false',
    npm_config_before: PUBLISHED_BEFORE,
    // On a busy machine a call can take longer than the default of 5 s. `open(config)` reads neither.
    CONCORD_TIMEOUT: '60s',
    CONCORD_TIMEOUT_MS: '60000',
  }
  const path = (process.env['PATH'] ?? '').split(delimiter).filter((entry) => !entry.startsWith(root))
  env['PATH'] = [dirname(process.execPath), ...path].join(delimiter)
  const ours =
    /^(npm_(package|lifecycle|config_local_prefix|command)|INIT_CWD|NODE_TEST_CONTEXT|NODE_OPTIONS|NODE_ENV)/
  for (const name of Object.keys(env)) if (ours.test(name)) delete env[name]
  return env
}

export function run(command: string, args: readonly string[], cwd: string) {
  const done = spawnSync(command, args, {
    cwd,
    env: environment(),
    encoding: 'utf8',
    // An install from git needs 45 s of CPU time, and gets an eighth of a core beside the other stages of the gate.
    timeout: 600_000,
    maxBuffer: 64 << 20,
  })
  if (done.error) throw done.error
  return { status: done.status, stdout: done.stdout, stderr: done.stderr }
}

/** What it prints; it has to end well. `npm run test:newest` also shows which versions an install has chosen. */
export function ok(command: string, args: readonly string[], cwd: string): string {
  const { status, stdout, stderr } = run(command, args, cwd)
  assert.equal(status, 0, `${command} ${args.join(' ')} ended with ${status}\n${stdout}\n${stderr}`)
  if (IS_NEWEST && command === 'npm' && args[0] === 'install') console.log(run('npm', ['ls'], cwd).stdout)
  return stdout
}

/** Like `ok`, for a tool in JavaScript. Not for one that passes its options to threads, which refuse them. */
export function tool(script: string, args: readonly string[], cwd: string): string {
  return ok(process.execPath, [...SHORT_RUN, script, ...args], cwd)
}
