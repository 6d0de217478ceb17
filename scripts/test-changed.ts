// Runs the tests for the files that differ from a commit, by default HEAD (test-selection.ts says which):
//   npm run test:changed            npm run test:changed -- main
//   npm run test:changed -- --watch then, the tests for each file that is saved
// With `--slow` it runs the slow and tool tests for those files instead, as `.ci/run --changed` does.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { watch } from 'node:fs'
import { join, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { processesFor } from './test-files.ts'
import { reasonToBuild, slowTestsFor, testsFor } from './test-selection.ts'

const WATCHED = ['core', 'plugins', 'runtime', 'test', 'docs']
/** An editor or a formatter writes several files, or one in several steps. */
const SETTLE_MS = 200
/** Excludes the swap and backup files of editors. */
const SAVED_FILE = /\/[^./][^/]*\.(?:[cm]?[jt]sx?|jsonl?|css|html|md|txt|ya?ml)$/

const root = fileURLToPath(new URL('..', import.meta.url))
const { values, positionals } = parseArgs({
  options: { watch: { type: 'boolean' }, slow: { type: 'boolean' } },
  allowPositionals: true,
})

function git(...args: string[]): string[] {
  try {
    const output = execFileSync('git', args, {
      cwd: root,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    return output.split('\0').filter((file) => file !== '')
  } catch {
    console.error(`git ${args.join(' ')} failed`)
    process.exit(2)
  }
}

/** Resolves to the script's exit code. */
async function runScript(script: string, args: readonly string[] = []): Promise<number> {
  const child = spawn(process.execPath, [join(root, 'scripts', script), ...args], {
    cwd: root,
    stdio: 'inherit',
  })
  const [code] = (await once(child, 'exit')) as [number | null]
  return code ?? 1
}

async function runTestsFor(changed: readonly string[]): Promise<number> {
  const isSlow = values.slow === true
  const names = (isSlow ? slowTestsFor : testsFor)(root, changed)
  if (names.length === 0) {
    console.log(
      changed.length === 0
        ? 'No file has changed.'
        : `No ${isSlow ? 'slow or tool test' : 'test of `npm test`'} covers the changed files.`,
    )
    return 0
  }
  const files = processesFor(root, 'quick', names).flatMap((one) => one.files)
  const reason = reasonToBuild(root, files)
  if (reason !== undefined) {
    console.log(`Building: ${reason}.`)
    const code = await runScript('build.ts')
    if (code !== 0) return code
  }
  console.log(`Testing ${names.length > 8 ? `${files.length} files` : names.join(', ')}`)
  return runScript('test.ts', ['--quiet', ...(isSlow ? ['--slow'] : []), ...names])
}

async function runOnEverySave(first: readonly string[]): Promise<never> {
  const saved = new Set<string>()
  let wake = (): void => {}
  for (const folder of WATCHED) {
    watch(join(root, folder), { recursive: true }, (_, name) => {
      const file = `${folder}/${name?.replaceAll(sep, '/')}`
      if (!SAVED_FILE.test(file)) return
      saved.add(file)
      wake()
    })
  }
  await runTestsFor(first)
  for (;;) {
    console.log('Waiting for changes.\n')
    if (saved.size === 0) await new Promise<void>((resolve) => (wake = resolve))
    await sleep(SETTLE_MS)
    const files = [...saved]
    saved.clear()
    await runTestsFor(files)
  }
}

const changed = [
  ...git('diff', '--name-only', '--no-renames', '-z', positionals[0] ?? 'HEAD', '--'),
  ...git('ls-files', '--others', '--exclude-standard', '-z'),
]
process.exitCode = await (values.watch === true ? runOnEverySave(changed) : runTestsFor(changed))
