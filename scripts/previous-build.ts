// Names the previous build, and builds it from the git history: for the gate's rolling upgrade, and for `npm run bench -- compare`.
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** The last released commit of `main`. RELEASING.md says when to change it. */
export const PREVIOUS_BUILD = '9b655c63'

const root = join(import.meta.dirname, '..')
const built = new Map<string, string>()

/** The commit cannot be read here, as in a source archive or a shallow clone. */
export class MissingHistory extends Error {}

/**
 * The directory of a checkout of `commit` with its `dist/`, which is removed when this process exits. It uses the packages of this
 * checkout, so only Concord differs between the two.
 *
 * @throws `MissingHistory`. An `Error` if the history is complete and lacks the commit.
 */
export function buildOf(commit: string = PREVIOUS_BUILD): string {
  if (built.has(commit)) return built.get(commit)!
  checkCommit(commit)
  // Not in node_modules/.cache/, where Node.js does not strip types.
  const temporary = mkdtempSync(join(tmpdir(), 'concord-build-'))
  process.once('exit', () => rmSync(temporary, { recursive: true, force: true }))
  const [dir, archive] = [join(temporary, 'concord'), join(temporary, 'source.tar')]
  mkdirSync(dir)
  execFileSync('git', ['archive', '--output', archive, commit], { cwd: root })
  execFileSync('tar', ['-xf', archive], { cwd: dir })
  symlinkSync(join(root, 'node_modules'), join(dir, 'node_modules'), 'junction')
  execFileSync(process.execPath, ['scripts/build.ts'], { cwd: dir })
  built.set(commit, dir)
  return dir
}

function checkCommit(commit: string): void {
  const needed = `the build ${commit} is made from the git history`
  if (!existsSync(join(root, '.git')))
    throw new MissingHistory(`${needed}, and this copy of the source has none`)
  const options = { cwd: root, encoding: 'utf8' } as const
  const { status, error, stderr } = spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], options)
  if (status === 0) return
  if (error !== undefined) throw new MissingHistory(`${needed}, and git cannot be run: ${error.message}`)
  if (spawnSync('git', ['rev-parse', '--is-shallow-repository'], options).stdout.trim() === 'true')
    throw new MissingHistory(`${needed}, and this clone is shallow: run "git fetch --unshallow"`)
  throw new Error(`${needed}, which lacks it: ${stderr.trim()}`)
}
