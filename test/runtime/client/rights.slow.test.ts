// A lazy client with a narrow token: its burst, listing and mirror while the token changes, a backup is restored, or the node restarts.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type ConcordError, type Store, connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

const ADMIN = `sk_concord_${'a'.repeat(32)}`
const CONFIG = { plugins: { auth: { bootstrapToken: ADMIN }, backup: true, 'event-stream': true } } as const
/** More than the send window has room for. */
const BURST = 2500

async function withToken(t: TestContext) {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, CONFIG)
  const admin = node.with({ token: ADMIN })
  await until('the token of the config exists', () => admin.status().catch(() => false))
  const grants = [{ prefix: 'app/', permissions: ['read', 'write'] }] as const
  const { id, token } = await admin.tokens.create({ name: 'app', grants })
  const db = await connect(join(dir, 'data'), { lazy: true, token })
  atEnd(t, () => db.close())
  return { dir, node, admin, id, db }
}

const burstOf = (db: Store): Promise<string>[] =>
  Array.from({ length: BURST }, (_, at) =>
    db.put(`app/burst/${at}`, at).then(
      () => 'ok',
      ({ code, outcome }: ConcordError) => `${code} ${outcome}`,
    ),
  )

/** Checks that each write with a known outcome has that outcome. */
async function assertOutcomes(admin: Store, ends: readonly string[]): Promise<void> {
  const keys = new Set<string>()
  for await (const { key } of admin.entries({ prefix: 'app/burst/' })) keys.add(key)
  const untrue = ends.filter(
    (end, at) => !end.endsWith('unknown') && keys.has(`app/burst/${at}`) !== (end === 'ok'),
  )
  assert.deepEqual(untrue, [])
}

test('a token that is narrowed ends the waiting writes, the listing and the mirror that it no longer allows', async (t) => {
  const { admin, id, db } = await withToken(t)
  await admin.putMany(Array.from({ length: 400 }, (_, at) => ({ key: `app/list/${at}`, value: at })))
  const [lost, kept] = [await db.mirror({ prefix: 'app/lost/' }), await db.mirror({ prefix: 'app/kept/' })]
  lost.on('error', () => {})
  const listing = db.entries({ prefix: 'app/list/' })
  await listing.next()
  const burst = burstOf(db)
  await admin.tokens.grant({ id, grants: [{ prefix: 'app/kept/', permissions: ['read'] }] })
  await admin.putMany(['app/lost/a', 'app/kept/a'].map((key) => ({ key, value: 1 })))

  const ends = await Promise.all(burst)
  assert.deepEqual(new Set(ends.filter((end) => end !== 'ok')), new Set(['FORBIDDEN not-applied']))
  await assertOutcomes(admin, ends)
  await until('the mirror ends', () => lost.error !== undefined)
  assert.deepEqual([(lost.error as ConcordError).code, lost.size], ['FORBIDDEN', 0])
  const readRest = async (): Promise<void> => {
    for await (const { key } of listing) assert.match(key, /^app\/list\//)
  }
  await fails(readRest(), 'FORBIDDEN')
  await until('the other mirror continues', () => kept.get('app/kept/a') === 1)
})

test('the mirror of a narrow token follows a restore, and the writes that wait outlast a restart', async (t) => {
  const { dir, node, admin, db } = await withToken(t)
  await admin.put('app/flags/a', 'saved')
  const { name } = await admin.backup.create()
  await admin.putMany(['app/flags/a', 'app/flags/b'].map((key) => ({ key, value: 'later' })))
  const flags = await db.mirror({ prefix: 'app/flags/', stripPrefix: true })
  await admin.backup.restore({ name })
  await until('the mirror is restored', () => flags.get('a') === 'saved')
  assert.deepEqual([...flags], [['a', 'saved']])

  const burst = burstOf(db)
  await node.close()
  const restarted = (await fileNode(t, dir, CONFIG)).with({ token: ADMIN })
  const ends = await Promise.all(burst)
  assert.equal(ends.at(-1), 'ok')
  await assertOutcomes(restarted, ends)
  await restarted.put('app/flags/c', 'new')
  await until('the mirror continues', () => flags.get('c') === 'new')
  await fails(db.get('other'), 'FORBIDDEN')
})
