// `glob`, `regex` and `pattern` in deletions, and under narrow tokens. test/system/contract has their meaning on every surface.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DeleteSelection } from '../../../plugins/query/index.ts'
import { memoryNode } from '../../support/node.ts'

const KEYS = ['flags/a', 'tmp/1', 'tmp/2', `users/${'x'.repeat(60)}`]

test('deleteWhere refuses patterns that would take more keys than were meant', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  await db.putMany(KEYS.map((key) => ({ key, value: 1 })))
  const refused = (selection: DeleteSelection, message: RegExp): Promise<void> =>
    assert.rejects(db.deleteWhere(selection), { code: 'INVALID_ARGUMENT', outcome: 'not-applied', message })
  for (const pattern of ['t*', 'tmp/*', '*', '*.json', 'user:*:name', 'a/[bc]/*', 'tmp/*.*'])
    await refused({ pattern }, /looks like a glob: use `glob` .* `regex` .* all: true$/)
  await refused({ prefix: 'users/', pattern: 't*' }, /looks like a glob/)
  for (const pattern of ['.*', '.', '^', '$', 'a|', '^.+$', '^t*', '(tmp)?', '[0-9]*', /t*/, /(?:)/])
    await refused({ pattern }, /does not match every key: use `glob` .* `regex` .* all: true$/)
  await refused({ glob: '**' }, /^glob: found "\*\*", expected one that does not match every key/)
  await refused({ glob: '*', regex: 't*', where: { path: [], eq: 1 } }, /^regex: found "t\*"/)
  await refused({ glob: '' }, /^glob: found ""/)
  assert.equal(await db.count(), KEYS.length)

  const accepted: readonly (readonly [DeleteSelection, number])[] = [
    [{ pattern: '^.{1,50}$' }, 3],
    [{ pattern: '^tmp/.*' }, 2],
    [{ pattern: 'tmp/[0-9]*' }, 2],
    [{ pattern: 'tmp/\\d*' }, 2],
    [{ pattern: /^(?!tmp\/)/ }, 2],
    [{ pattern: 't*', all: true }, 4],
    [{ regex: '^.{1,255}$' }, 4],
    [{ regex: 'tmp/*' }, 2],
    [{ regex: '.*', prefix: 'tmp/' }, 2],
    [{ glob: 't*' }, 2],
    [{ glob: '*', regex: '1$' }, 1],
    [{ glob: '*', all: true }, 4],
  ]
  for (const [selection, matches] of accepted)
    assert.equal((await db.deleteWhere({ ...selection, dryRun: true })).matches, matches)
  assert.equal(
    (await db.explain({ glob: 'tmp/*2' })).keys,
    2,
    'only keys with the start of the glob are read',
  )
  assert.equal((await db.deleteWhere({ glob: 't*' })).deleted, 2)
  assert.deepEqual(await db.plugin('query').keys(), [KEYS[0], KEYS[3]])
})

test('the start of a glob counts for permissions; a regex does not', async (t) => {
  const node = await memoryNode(t, { plugins: { query: true, 'event-stream': true, auth: true } })
  const auth = node.plugin('auth')
  const admin = node.with({ token: (await auth.bootstrap()).token })
  await admin.putMany(['tmp/1', 'tmp/2', 'tmpx/1', 'x/tmp/1'].map((key) => ({ key, value: 1 })))
  const grants = [{ prefix: 'tmp/', permissions: ['read', 'delete'] }] as const
  const db = node.with({ token: (await auth.createToken({ name: 'narrow', grants })).token })
  const wider = [{ glob: 'tmp*' }, { glob: '*tmp/1' }, { regex: '^tmp/|x' }, { glob: 'tmp/*', prefix: 'x/' }]
  for (const selection of wider) {
    await assert.rejects(db.deleteWhere(selection), { code: 'FORBIDDEN' })
    for (const options of [selection, { selections: [{ name: 'a', ...selection }] }])
      await assert.rejects(db.watch(options).next(), { code: /^(FORBIDDEN|INVALID_ARGUMENT)$/ })
  }
  assert.deepEqual([await db.count({ glob: '*1' }), await db.count({ regex: '1$' })], [1, 1])
  for (const selection of [{ glob: 'tmp/*1' }, { prefix: 'tmp/', regex: 'x|1' }]) {
    const watch = db.watch({ ...selection, snapshot: true })
    await watch.next()
    assert.deepEqual(
      (await watch.next()).value?.changes.map(({ key }) => key),
      ['tmp/1'],
    )
    await watch.return?.()
  }
  assert.equal((await db.deleteWhere({ glob: 'tmp/*' })).deleted, 2)
  assert.equal(await admin.count(), 2)
})

test('a selector that is far longer than any key is refused', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  for (const field of ['prefix', 'suffix', 'contains', 'glob']) {
    const message = new RegExp(`${field}: found 2049 characters, expected at most 2048`)
    await assert.rejects(db.count({ [field]: 'k'.repeat(2049) }), { code: 'INVALID_ARGUMENT', message })
    assert.equal(await db.count({ [field]: 'k'.repeat(2048) }), 0)
  }
})
