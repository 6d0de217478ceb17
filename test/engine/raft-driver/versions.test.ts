/** Members that are too old stay out of a cluster, and those of the previous version take part. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { MemberQueries } from '../../../engine/node/member-checks/member-queries.ts'
import { Peering } from '../../../engine/raft-driver/peers/peering.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

/** A cluster whose member n3 has missed a write, and returns with this version. */
async function withReturningMember(t: TestContext, version: string, { isInHello = false } = {}) {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  await cluster.node('n3').db.get('k')
  cluster.crash('n3')
  const { db } = cluster.node('n1')
  await db.put('k', 1)
  // oxlint-disable-next-line typescript/unbound-method
  const { hello } = Peering.prototype
  t.mock.method(Peering.prototype, 'hello', function (this: Peering) {
    const own = hello.call(this)
    return own.name === 'n3' ? { ...own, version: isInHello ? version : undefined } : own
  })
  // The other members name their versions in their hellos, so this changes nothing for them.
  const state = Object.getOwnPropertyDescriptor(MemberQueries.prototype, 'state')!
  t.mock.getter(MemberQueries.prototype, 'state', function (this: MemberQueries) {
    return { ...(state.get!.call(this) as MemberQueries['state']), version }
  })
  const admit = t.mock.method(Peering.prototype, 'admit')
  await cluster.start('n3')
  await cluster.advance(5000)
  const refusals = admit.mock.calls.flatMap(({ result }) => ('refuse' in result! ? result.message : []))
  return { db, returned: cluster.node('n3').db, refusals }
}

const TOO_OLD = /^n3\/\S+ runs concord-kv 0\.1\.3, .* upgrade through 0\.1\.4/

test('H82: a member that is too old gets no write, although its hello names no version', async (t) => {
  const { db, returned, refusals } = await withReturningMember(t, '0.1.3')
  await db.put('k', 2)
  assert.throws(() => returned.local.get('k'), { code: 'NOT_READY' })
  assert.match(refusals.at(-1)!, TOO_OLD)
  assert.ok((await db.status()).unsafe.some((line) => TOO_OLD.test(line)))
})

test('H82: a member whose hello names a version that is too old is refused', async (t) => {
  const { returned, refusals } = await withReturningMember(t, '0.1.3', { isInHello: true })
  assert.throws(() => returned.local.get('k'), { code: 'NOT_READY' })
  assert.match(refusals.at(-1)!, TOO_OLD)
})

test('a member of 0.1.4, whose hello names no version, takes part', async (t) => {
  const { returned, refusals } = await withReturningMember(t, '0.1.4')
  await returned.put('k', 2)
  assert.deepEqual([returned.local.get('k'), refusals], [2, []])
})
