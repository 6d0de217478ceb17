// A given `timeoutMs` limits the wait for the first batch of a snapshot watch, and for `observeLeader`.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { SECRET, addresses } from '../../support/local-cluster.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { assertGivesUp } from '../../support/watches/first-batch.ts'

interface Pair {
  readonly db: Store
  readonly loseQuorum: () => Promise<unknown>
  readonly regainQuorum: () => Promise<unknown>
}

/** A store of this kind on one of two members. */
async function pair(t: TestContext, kind: string, timeoutMs: number): Promise<Pair> {
  const dir = await temporary(t)
  const members = await addresses(['a', 'b'])
  const closedAtEnd = <S extends { close(): Promise<void> }>(store: S): S => {
    atEnd(t, () => store.close())
    return store
  }
  const configOf = (id: string): Config => ({
    node: { id },
    storage: { dir: join(dir, id) },
    cluster: { name: 'test', secret: SECRET, listen: members[id]!, members },
    log: { level: 'silent' },
    timeoutMs,
    plugins: { coordination: true, 'event-stream': true },
  })
  const [node, other] = await Promise.all([
    open({ ...configOf('a'), thread: kind === 'thread', shared: kind === 'shared' }).then(closedAtEnd),
    open(configOf('b')).then(closedAtEnd),
  ])
  await node.put('a', 1, { timeoutMs: 60_000 })
  return {
    db: kind === 'connect' ? closedAtEnd(await connect(join(dir, 'a'))) : node,
    async loseQuorum() {
      await other.close()
      await until('reads fail', () =>
        node.get('a', { timeoutMs: 300 }).then(
          () => false,
          ({ code }) => code === 'NO_LEADER',
        ),
      )
    },
    regainQuorum: () => open(configOf('b')).then(closedAtEnd),
  }
}

describe('without a quorum', { concurrency: true }, () => {
  for (const kind of ['open', 'thread', 'shared', 'connect']) {
    test(`${kind}: a given timeout holds, also behind other snapshots`, async (t) => {
      const { db, loseQuorum, regainQuorum } = await pair(t, kind, 600_000)
      await loseQuorum()
      await assertGivesUp(db)
      // More than a node reads at the same time.
      const patient = Promise.all(Array.from({ length: 5 }, () => db.observeLeader('primary')))
      await assertGivesUp(db)
      await regainQuorum()
      for (const observer of await patient) assert.equal(observer.leader, undefined)
    })
  }

  test('a client outlasts the default timeout, and a given one after its first batch', async (t) => {
    const { db, loseQuorum, regainQuorum } = await pair(t, 'connect', 1000)
    const begun = db.watch({ snapshot: true, timeoutMs: 3000 })
    await begun.next()
    await loseQuorum()
    const first = db.watch({ snapshot: true }).next()
    await assert.rejects(db.get('a', { timeoutMs: 3500 }))
    await regainQuorum()
    assert.equal((await first).value?.snapshot, 'begin')
    assert.equal((await begun.next()).value?.snapshot, 'part')
  })
})
