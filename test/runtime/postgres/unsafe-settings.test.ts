import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Database } from '../../../runtime/postgres/connection/database.ts'
import { unsafeSettings } from '../../../runtime/postgres/unsafe-settings.ts'

const SAFE = {
  fsync: true,
  fullPageWrites: true,
  standbyNames: '',
  standbys: 0,
  hasStatementTimeout: false,
  hasNeonTimeline: false,
}

async function reportOf(facts: Partial<typeof SAFE>, connection: Partial<Database> = {}): Promise<string> {
  const query = () => Promise.resolve([{ ...SAFE, ...facts }])
  const db = { query, address: 'db:5432/app', isLocal: false, encryption: 'verified', ...connection }
  return (await unsafeSettings(db as Database)).join('\n')
}

test('standbys for which a commit does not wait are reported', async () => {
  assert.equal(await reportOf({ standbyNames: '*', standbys: 1 }), '')
  assert.equal(await reportOf({ standbyNames: '2 (a, b)', standbys: 2 }), '')
  assert.match(await reportOf({ standbyNames: 'a, b', standbys: 2 }), /wait for 1 of 2 standbys/)
  assert.match(await reportOf({ standbyNames: 'ANY 2(a, b, c)', standbys: 3 }), /wait for 2 of 3 standbys/)
})

test('a statement timeout is unsafe only with a synchronous standby', async () => {
  assert.equal(await reportOf({ hasStatementTimeout: true }), '')
  assert.match(await reportOf({ hasStatementTimeout: true, standbyNames: 'a' }), /statement_timeout/)
})

test('fsync may be off on Neon, which needs both its timeline and its standby to be recognized', async () => {
  const neon = {
    fsync: false,
    fullPageWrites: false,
    standbyNames: 'walproposer',
    standbys: 2,
    hasNeonTimeline: true,
  }
  assert.equal(await reportOf(neon), '')
  assert.match(await reportOf({ ...neon, hasStatementTimeout: true }), /statement_timeout/)
  assert.match(await reportOf({ ...neon, hasNeonTimeline: false }), /fsync off/)
  assert.match(await reportOf({ ...neon, standbyNames: '' }), /fsync off/)
})

test('plain text and unverified certificates are reported beyond loopback', async () => {
  assert.match(await reportOf({}, { encryption: 'none' }), /db:5432\/app is not encrypted/)
  assert.match(await reportOf({}, { encryption: 'unverified' }), /is not verified/)
  assert.equal(await reportOf({}, { encryption: 'none', isLocal: true }), '')
})
