// Parties of a shared node whose configs have different settings for a plugin, as during a release or its rollback.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { pino } from 'pino'
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { type Config, type Shared, open } from '../../../runtime/index.ts'
import { openDedicated } from '../../../runtime/shared-node/dedicated.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'
import { openParty } from './parties.ts'

const PLUGIN = fileURLToPath(new URL('./fixtures/level-plugin.ts', import.meta.url))
const atLevel = (level: number, more: object = {}): Config =>
  ({ use: [PLUGIN], plugins: { level: { level }, ...more } }) as Config

/** The level in the config of the node, and the one in effect. */
const levelsOf = (db: Shared): Promise<unknown> => db.get('levels')
const untilLevels = (db: Shared, own: number, agreed: number): Promise<unknown> =>
  until(`the levels are ${own} and ${agreed}`, async () => String(await levelsOf(db)) === `${own},${agreed}`)

async function setUp(t: TestContext) {
  const storage = { dir: join(await temporary(t), 'data'), fsync: 'never' } as const
  const base: Config = { storage, log: { level: 'silent' } }
  const closedAtEnd = <Db extends Pick<Shared, 'close'>>(db: Db): Db => (atEnd(t, () => db.close()), db)
  return {
    base,
    closedAtEnd,
    party: async (own: Config) => closedAtEnd(await openParty({ ...base, ...own }, 300)),
    handle: async (own: Config) => closedAtEnd(await open({ ...base, ...own, shared: true })),
  }
}

for (const thread of [false, true]) {
  test(`settings change when the last party has them, in a release and in its rollback (thread: ${thread})`, async (t) => {
    const { party, handle } = await setUp(t)
    const first = await party(atLevel(1))
    await first.put('levels', 0)
    const second = await handle({ thread, ...atLevel(2) })
    assert.deepEqual([await levelsOf(second), await levelsOf(first), first.isOwner], [[2, 1], [2, 1], false])
    await first.close()
    await untilLevels(second, 2, 2)
    const third = await party(atLevel(1))
    assert.deepEqual(
      [await levelsOf(third), await levelsOf(second)],
      [
        [1, 2],
        [1, 2],
      ],
    )
    await second.close()
    await untilLevels(third, 1, 1)
  })

  test(`a hot reload changes the settings (thread: ${thread})`, async (t) => {
    const { handle } = await setUp(t)
    const old = await handle({ thread, ...atLevel(1) })
    await old.put('levels', 0)
    await handle({ thread, ...atLevel(2) })
    await untilLevels(old, 2, 2)
  })

  test(`a hot reload of the last party that is not the owner completes a release (thread: ${thread})`, async (t) => {
    const { party, handle } = await setUp(t)
    const old = await handle({ thread, ...atLevel(1) })
    await old.put('levels', 0)
    await party(atLevel(2))
    assert.deepEqual(await levelsOf(old), [2, 1])
    await handle({ thread, ...atLevel(2) })
    await untilLevels(old, 2, 2)
  })
}

test('a party that stays keeps the settings, and the node goes to one that waits for others', async (t) => {
  const { base, party, closedAtEnd } = await setUp(t)
  const old = await party(atLevel(1))
  await old.put('levels', 0)
  const reasons: string[] = []
  const log = { logger: pino({ level: 'warn' }, { write: (line) => void reasons.push(line) }) }
  const owner = closedAtEnd(await openParty({ ...base, ...atLevel(2), log }))
  await until('the old party has objected', () =>
    reasons.some((line) => /shares the node has other options/.test(line)),
  )
  const [waiting, youngest] = [await party(atLevel(2)), await party(atLevel(1))]
  assert.deepEqual([await levelsOf(youngest), owner.isOwner], [[2, 1], true])
  await owner.close()
  assert.deepEqual([await levelsOf(waiting), waiting.isOwner], [[2, 1], true])
})

test('a third release takes the node, and calls of the second are refused while no node can serve them', async (t) => {
  const { party } = await setUp(t)
  const first = await party(atLevel(1))
  await first.put('levels', 0)
  const second = await party(atLevel(2))
  const third = await party(atLevel(3))
  await until('the call says why it is refused', async () => {
    const error = await rejection(second.put('key', 1, { timeoutMs: 200 }))
    return (
      error.code === 'CANNOT_CONNECT' &&
      /options of plugins\.level in this process are neither/.test(error.message)
    )
  })
  assert.deepEqual(await levelsOf(first), [3, 1])
  await second.close()
  await first.close()
  await untilLevels(third, 3, 3)
})

test('a party that cannot keep to the settings in effect is refused, and the others go on', async (t) => {
  const { party } = await setUp(t)
  const current = await party(atLevel(100))
  await current.put('levels', 0)
  assert.match((await rejection(party(atLevel(1)))).message, /cannot keep to level 100/)
  assert.deepEqual(await levelsOf(current), [100, 100])
})

test('a party with other settings is refused if it cannot take the node', async (t) => {
  const { party, base, closedAtEnd } = await setUp(t)
  const config = await resolveConfig({ ...base, ...atLevel(1), shared: true }, { builtins })
  const dedicated = closedAtEnd((await openDedicated(config, {}, () => assert.fail('it stands by')))!)
  const error = await rejection(party(atLevel(2)))
  assert.equal(error.code, 'SLICE_MISSING')
  assert.match(error.message, /other options for plugins\.level.*Restart that process/)
  await dedicated.close()
  await party(atLevel(1, { query: true }))
  assert.match((await rejection(party(atLevel(2)))).message, /would lose plugins\.query/)
})

test('a party that does not mention auth is refused once the store has tokens', async (t) => {
  const { party, handle } = await setUp(t)
  const owner = await party({ plugins: { auth: true } })
  await (await party({})).close()
  const { token } = await new Promise<{ token: string }>((resolve) =>
    owner.on('owner', (node) => resolve(node.plugin('auth').bootstrap())),
  )
  for (const thread of [false, true])
    await assert.rejects(handle({ thread }), { code: 'SLICE_MISSING', message: /has tokens.*auth: false/ })
  const rolledBack = await party({ plugins: { auth: false } })
  await owner.close()
  await rolledBack.put('key', 1, { token })
})
