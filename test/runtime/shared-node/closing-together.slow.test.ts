// All processes of a shared node stop at once, as in a deploy, and the owner is the first.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Config, open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { openParty } from './parties.ts'

const configFor = async (t: TestContext): Promise<Config> => ({
  storage: { dir: join(await temporary(t), 'data'), fsync: 'never' },
  log: { level: 'silent' },
  timeoutMs: 60_000,
  shutdownMs: 60_000,
})

for (const thread of [false, true]) {
  test(`a closing party with thread: ${thread} runs the node for its last calls`, async (t) => {
    const config = await configFor(t)
    const owner = await openParty(config)
    const worker = await open({ ...config, shared: true, thread })
    const resume = Promise.withResolvers<void>()
    const transaction = worker.txn(async (tx) => {
      await resume.promise
      tx.put('last', 1)
    })
    const closed = worker.close()
    await owner.close()
    resume.resolve()
    await Promise.all([transaction, closed])
    const next = await openParty(config)
    atEnd(t, () => next.close())
    assert.equal(await next.get('last'), 1)
  })

  test(`a closing party with thread: ${thread} leaves the node to one that stays`, async (t) => {
    const config = await configFor(t)
    const [owner, staying] = [await openParty(config), await openParty(config, 50)]
    atEnd(t, () => staying.close())
    // As the newest party, the worker is appointed as the successor.
    const worker = await open({ ...config, shared: true, thread })
    const resume = Promise.withResolvers<void>()
    const transaction = worker.txn(async (tx) => resume.promise.then(() => tx.get('key')))
    const closed = worker.close()
    await owner.close()
    await staying.put('key', 1)
    const isOwner = staying.isOwner
    resume.resolve()
    await Promise.all([transaction, closed])
    assert.equal(isOwner, true)
  })
}
