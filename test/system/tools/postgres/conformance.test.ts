/** `pluginConformance` tries a release that changes a plugin's settings, and its rollback, on all three kinds of store. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { pluginConformance } from '../../../../runtime/testing/index.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { type Fault, release, sealing } from '../../../support/sealing-plugin.ts'

const server = await startPostgres({ settings: { fsync: 'off' } })
after(() => server.close())

async function messagesOf(fault: Fault, hasAuth = false): Promise<string[]> {
  const skipped: string[] = []
  const findings = await pluginConformance(sealing(fault), {
    ...release,
    config: { plugins: hasAuth ? { auth: true } : {} },
    async exercise(service, db) {
      const token = hasAuth ? (await db.plugin('auth').bootstrap()).token : undefined
      await release.exercise(service, db.with({ token }))
    },
    postgres: { url: server.url, name: `${fault.replaceAll('-', '_')}_${hasAuth}`, pollMs: 20 },
    onSkipped: ({ check, reason }) => void skipped.push(`${check}: ${reason}`),
  })
  assert.deepEqual(
    skipped.filter((each) => each.startsWith('in a release')),
    [],
  )
  return findings.map(({ rule, message }) => `${rule}: ${message}`)
}

function assertOnAllKinds(messages: readonly string[], expected: string): void {
  assert.equal(messages.length, 3, messages.join('\n'))
  for (const [at, kind] of ['on three nodes', 'under shared', 'on PostgreSQL'].entries())
    assert.match(messages[at]!, new RegExp(`^release: sealing in a release ${kind}: ${expected}`))
}

test('a plugin that keeps to the agreed settings passes', async () => {
  assert.deepEqual(await messagesOf('none'), [])
})

test('a plugin that stores less than its config says is found', async () => {
  assertOnAllKinds(
    await messagesOf('never-waits'),
    "a process of the next release stores 'cards/a' unchanged",
  )
})

test('with auth on, the release is tested with a token', async () => {
  assert.deepEqual(await messagesOf('none', true), [])
  assertOnAllKinds(
    await messagesOf('never-waits', true),
    "a process of the next release stores 'cards/a' unchanged",
  )
})

test('a plugin that returns stored values after a rollback is found', async () => {
  assertOnAllKinds(
    await messagesOf('reads-by-config'),
    "a get of 'cards/a' in a process of .* gave { sealed: 'text' }",
  )
})
