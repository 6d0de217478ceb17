// Runs the tests of PostgreSQL on other versions than Debian's: `npm run test:postgres` on the oldest supported and the newest
// of conda-forge, `-- 16 17` on these. Further arguments select test files. Needs `micromamba`.
import { spawnSync } from 'node:child_process'
import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** Keep it equal to `OLDEST_SERVER` in runtime/postgres/connection/database.ts. */
const OLDEST = '13'
const NEWEST = 'newest'

const isVersion = (word: string): boolean => word === NEWEST || /^\d+$/.test(word)
const words = process.argv.slice(2)
const versions = words.some(isVersion) ? words.filter(isVersion) : [OLDEST, NEWEST]
const files = words.filter((word) => !isVersion(word))
if (files.length === 0) files.push('test/system/tools/postgres/*.test.ts')

function run(command: string, args: readonly string[], env = process.env): boolean {
  const { status, error } = spawnSync(command, args, { stdio: 'inherit', env })
  if (error !== undefined) console.error(`cannot run ${command}: ${error.message}. Is it installed?`)
  return status === 0
}

function passesOn(version: string, prefix: string): boolean {
  const wanted = version === NEWEST ? 'postgresql' : `postgresql=${version}`
  const from = ['--override-channels', '--channel', 'conda-forge']
  const bin = join(prefix, 'bin')
  const tests = [join(import.meta.dirname, 'test.ts'), '--test-concurrency=1', ...files]
  return (
    run('micromamba', ['create', '--yes', '--quiet', '--prefix', prefix, ...from, wanted]) &&
    run(join(bin, 'postgres'), ['--version']) &&
    run(process.execPath, tests, { ...process.env, POSTGRES_BIN: bin })
  )
}

const dir = mkdtempSync(join(tmpdir(), 'concord-postgres-versions-'))
// Under root, the servers run as `nobody`.
chmodSync(dir, 0o755)
try {
  const failed = versions.filter((version) => !passesOn(version, join(dir, version)))
  if (failed.length > 0) {
    console.error(`failed on PostgreSQL: ${failed.join(', ')}`)
    process.exitCode = 1
  }
} finally {
  rmSync(dir, { recursive: true, force: true })
}
