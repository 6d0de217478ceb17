/** A temporary git repository, for the tests of the scripts. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { TestContext } from 'node:test'
import { temporary } from '../support/node.ts'

export interface Repository {
  readonly dir: string
  git(...args: string[]): void
  write(file: string, text?: string): void
  /** Writes the named files, and commits everything. */
  commit(...files: string[]): void
}

const SETTINGS = ['user.name=test', 'user.email=test@example.com', 'commit.gpgsign=false']

/** It is on the branch `main`, and has no commit yet. */
export async function repository(t: TestContext): Promise<Repository> {
  const dir = await temporary(t)
  function git(...args: string[]): void {
    execFileSync('git', [...SETTINGS.flatMap((one) => ['-c', one]), ...args], { cwd: dir, stdio: 'pipe' })
  }
  function write(file: string, text = ''): void {
    mkdirSync(dirname(join(dir, file)), { recursive: true })
    writeFileSync(join(dir, file), text)
  }
  function commit(...files: string[]): void {
    for (const file of files) write(file)
    git('add', '.')
    git('commit', '--message', 'a commit')
  }
  git('init', '--initial-branch', 'main')
  return { dir, git, write, commit }
}
