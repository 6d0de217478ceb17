/** What the checks against the previous build say in a copy of the source that lacks it. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { temporary } from '../../support/node.ts'

test('an archive and a shallow clone name their reason, and a whole history without the build is an error', async (t) => {
  const dir = await temporary(t)
  const script = 'scripts/previous-build.mts'
  cpSync(new URL('../../../scripts/previous-build.ts', import.meta.url), join(dir, script))
  const git = (...words: string[]) =>
    execFileSync('git', ['-c', 'user.name=test', '-c', 'user.email=test@example.com', ...words], {
      cwd: dir,
      stdio: 'pipe',
    })
  const refuses = async (root: string, message: RegExp, isMissingHistory: boolean) => {
    const { buildOf, MissingHistory } = await import(pathToFileURL(join(root, script)).href)
    assert.throws(
      buildOf,
      (error: Error) => message.test(error.message) && error instanceof MissingHistory === isMissingHistory,
    )
  }
  await refuses(dir, /this copy of the source has none/, true)
  git('init')
  git('add', '.')
  git('commit', '--no-gpg-sign', '-m', 'first')
  await refuses(dir, /which lacks it/, false)
  git('clone', '--depth=1', pathToFileURL(dir).href, 'shallow')
  await refuses(join(dir, 'shallow'), /git fetch --unshallow/, true)
})

test('an upgrade that cannot run passes, unless it is required, as it is before a release', () => {
  const upgrade = (...flags: string[]) => {
    // The empty PATH keeps the command from finding git.
    const options = { env: { ...process.env, PATH: '' }, encoding: 'utf8' } as const
    const main = join(import.meta.dirname, 'main.ts')
    const { status, stdout } = spawnSync(process.execPath, [main, 'upgrade', ...flags], options)
    assert.match(stdout, /^the rolling upgrade cannot run: /)
    return status
  }
  assert.deepEqual([upgrade(), upgrade('--required')], [0, 2])
})
