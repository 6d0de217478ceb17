/** The time limit of a snapshot watch and of an observer, while PostgreSQL does not answer. */
import { after, test } from 'node:test'
import { open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { assertGivesUp } from '../../../support/watches/first-batch.ts'

const server = await startPostgres()
after(() => server.close())

for (const thread of [false, true]) {
  test(`a given timeout holds without the database, with thread: ${thread}`, async (t) => {
    const proxy = await startProxy(server)
    atEnd(t, () => proxy.close())
    const db = await open({
      storage: { postgres: { url: proxy.url } },
      thread,
      log: { level: 'silent' },
      timeoutMs: 600_000,
      plugins: { coordination: true, 'event-stream': true },
    })
    atEnd(t, () => db.close())
    await db.put('a', 1)
    proxy.refuse()
    await assertGivesUp(db).finally(() => proxy.restore())
  })
}
