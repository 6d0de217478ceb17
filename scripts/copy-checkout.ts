import { execFileSync } from 'node:child_process'
import { cpSync, existsSync } from 'node:fs'
import { join } from 'node:path'

const root = join(import.meta.dirname, '..')

/** Makes `dir` a repository with one commit: the files of this checkout that git does not ignore, committed or not. */
export function copyCheckout(dir: string): void {
  const git = (cwd: string, ...args: string[]): string => execFileSync('git', args, { cwd, encoding: 'utf8' })
  for (const file of git(root, 'ls-files', '-z', '--cached', '--others', '--exclude-standard').split('\0')) {
    // One that is deleted and not committed yet is still in the list.
    if (file !== '' && existsSync(join(root, file))) cpSync(join(root, file), join(dir, file))
  }
  git(dir, 'init', '--quiet')
  git(dir, 'add', '--all')
  git(
    dir,
    '-c',
    'user.name=test',
    '-c',
    'user.email=test@localhost',
    'commit',
    '--quiet',
    '--message',
    'A copy',
  )
}
