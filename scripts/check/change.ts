// Finds the change that a contributor wants to have checked. The change is every file of the work tree that differs from a
// commit, which is called the base. Untracked files count, unless git ignores them.
//
// On a branch, the base is the commit at which the branch left main. On main, it is the last commit that the upstream has.
// If main has neither uncommitted changes nor unpushed commits, the change is its last commit. Without an upstream
// nothing tells which commits are new. The change is then what is not committed, or else the last commit.

import { spawnSync } from 'node:child_process'

export interface Change {
  /** Says what was compared, in words for the contributor. */
  readonly description: string
  /** Paths from the root, with `/`. Deleted files are included. */
  readonly files: readonly string[]
  /** Set if the contributor's work may have begun before the base. Says how to include the earlier commits. */
  readonly warning?: string
}

const NO_UPSTREAM =
  'Earlier commits were not compared, because no upstream shows which of them are new. ' +
  'To include them, name the commit before your first one, as in: npm run check -- HEAD~3'

/** The output of git, or undefined if the command fails. */
function git(root: string, ...args: string[]): string | undefined {
  const { status, stdout } = spawnSync('git', args, { cwd: root, encoding: 'utf8', maxBuffer: Infinity })
  return status === 0 ? stdout.replace(/\n$/, '') : undefined
}

function changeSince(root: string, base: string, name: string): Change {
  const tracked = git(root, 'diff', '--name-only', '--no-renames', '-z', base, '--')
  const untracked = git(root, 'ls-files', '--others', '--exclude-standard', '-z')
  if (tracked === undefined || untracked === undefined) throw new Error('git cannot list the changed files')
  const count = Number(git(root, 'rev-list', '--count', `${base}..HEAD`))
  const commits = count === 0 ? '' : `, ${count} ${count === 1 ? 'commit' : 'commits'} back`
  return {
    description: `the work tree with ${base.slice(0, 8)}, ${name}${commits}`,
    files: [...new Set(`${tracked}\0${untracked}`.split('\0'))].filter((file) => file !== '').sort(),
  }
}

/** @param ref names the base instead of the default. Commits that only `ref` has are no part of the change. */
export function findChange(root: string, ref?: string): Change {
  const commitOf = (name: string): string | undefined =>
    git(root, 'rev-parse', '--verify', `${name}^{commit}`)
  const sharedWith = (...refs: string[]): string | undefined => git(root, 'merge-base', 'HEAD', ...refs)

  const head = commitOf('HEAD')
  if (head === undefined) throw new Error('The check needs git, and a clone with at least one commit.')
  if (ref !== undefined) {
    const base = sharedWith(ref)
    if (base === undefined)
      throw new Error(`REF: found "${ref}", expected a commit that shares history with HEAD`)
    return changeSince(root, base, base === commitOf(ref) ? `which is ${ref}` : `where HEAD left ${ref}`)
  }

  const branch = git(root, 'branch', '--show-current')
  if (branch !== 'main') {
    // Either of them may be missing or out of date. Given several, git finds the newest commit that HEAD shares with any.
    const mains = ['main', 'origin/main'].filter((name) => commitOf(name) !== undefined)
    const base = mains.length === 0 ? undefined : sharedWith(...mains)
    if (base === undefined)
      throw new Error('This clone has no main that shares history with HEAD. Name the base.')
    // A detached HEAD at a commit of main, as many CI systems check it out, counts as main.
    if (branch !== '' || base !== head) return changeSince(root, base, 'where this branch left main')
  }

  const pushed = sharedWith('@{upstream}')
  if (pushed !== undefined && pushed !== head)
    return changeSince(root, pushed, 'the last commit that the upstream has')
  const uncommitted = changeSince(root, head, 'which is HEAD')
  const parent = commitOf('HEAD~1')
  if (parent === undefined) return uncommitted
  const change =
    uncommitted.files.length > 0 ? uncommitted : changeSince(root, parent, 'the parent of the last commit')
  return pushed === undefined ? { ...change, warning: NO_UPSTREAM } : change
}
