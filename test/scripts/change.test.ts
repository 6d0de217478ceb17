/** `npm run check` finds the change that a contributor means. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findChange } from '../../scripts/check/change.ts'
import { needs } from '../support/features.ts'
import { repository } from './repository.ts'

/** Wine has no git. */
const WITH_GIT = needs('a POSIX shell')

test('on a branch, the change has its commits, and uncommitted and untracked files', WITH_GIT, async (t) => {
  const repo = await repository(t)
  repo.write('.gitignore', 'ignored')
  repo.commit('edited', 'deleted')
  repo.git('branch', 'topic')
  repo.commit('only on main')
  repo.git('switch', 'topic')
  assert.deepEqual(findChange(repo.dir).files, [])
  repo.commit('committed')
  repo.write('edited', 'new text')
  repo.git('rm', 'deleted')
  repo.write('new/untracked')
  repo.write('ignored')
  const { files, description } = findChange(repo.dir)
  assert.deepEqual(files, ['committed', 'deleted', 'edited', 'new/untracked'])
  assert.match(description, /^the work tree with [\da-f]{8}, where this branch left main, 1 commit back$/)
  assert.deepEqual(findChange(repo.dir, 'main').files, files)
  assert.deepEqual(findChange(repo.dir, 'HEAD').files, ['deleted', 'edited', 'new/untracked'])
  assert.throws(() => findChange(repo.dir, 'mian'), /found "mian", expected a commit/)
})

test('a branch begins at origin/main if the local main is behind or missing', WITH_GIT, async (t) => {
  const repo = await repository(t)
  repo.commit('first')
  repo.git('switch', '--create', 'topic')
  repo.commit('fetched')
  repo.git('update-ref', 'refs/remotes/origin/main', 'HEAD')
  repo.commit('own')
  assert.deepEqual(findChange(repo.dir).files, ['own'])
  repo.git('branch', '--delete', 'main')
  assert.deepEqual(findChange(repo.dir).files, ['own'])
  repo.git('update-ref', '-d', 'refs/remotes/origin/main')
  assert.throws(() => findChange(repo.dir), /no main .* Name the base/)
})

test('on main, the change is what is not pushed, or else the last commit', WITH_GIT, async (t) => {
  const repo = await repository(t)
  repo.commit('first')
  assert.deepEqual(findChange(repo.dir).files, [])
  repo.commit('second')
  assert.deepEqual(findChange(repo.dir).files, ['second'])
  assert.match(findChange(repo.dir).warning!, /^Earlier commits were not compared/)
  assert.equal(findChange(repo.dir, 'HEAD~1').warning, undefined)
  repo.git('branch', 'pushed')
  repo.git('branch', '--set-upstream-to', 'pushed')
  assert.equal(findChange(repo.dir).warning, undefined)
  assert.match(findChange(repo.dir).description, /the parent of the last commit/)
  repo.write('third')
  assert.deepEqual(findChange(repo.dir).files, ['third'])
  repo.commit()
  repo.commit('fourth')
  assert.deepEqual(findChange(repo.dir).files, ['fourth', 'third'])
  repo.git('switch', '--detach')
  assert.deepEqual(findChange(repo.dir).files, ['fourth'])
})
