// `concord members` asks each member for its version, and must not depend on the answers.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { version } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import type { RequestHead } from '../../../runtime/protocol/messages.ts'
import { commands } from '../../support/cli/command.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'

test('members shows the version of each member that responds, also without a quorum', async (t) => {
  const { startAll, dir } = await localCluster(t, ['a', 'b'])
  const [, b] = await startAll()
  const run = commands(t, dir)
  const members = async (...flags: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(['members', '--data', join(dir, 'a'), ...flags])
    assert.equal(code, 0, stderr)
    return stdout
  }
  const versions = async (): Promise<Record<string, string | null>> => {
    const rows = JSON.parse(await members('-o', 'json')) as { name: string; version: string | null }[]
    return Object.fromEntries(rows.map((row) => [row.name, row.version]))
  }
  await until('b responds', async () => (await versions())['b'] === version)
  await b!.close()
  assert.deepEqual(await versions(), { a: version, b: null })
  const table = (await members('-o', 'table')).replace(` ${version} `, ' <version> ')
  assert.match(table, /^NAME +ROLE +VERSION +ADDRESS +ID\n/)
  assert.match(table, /^a +\w+ +<version> /m)
  assert.match(table, /^b +\w+ +- /m)
})

test('members lists the members even if their states come later than --timeout', async (t) => {
  const member = { id: 'a/1', name: 'a', address: '', role: 'voter', leader: true }
  const dir = await fakeNode(t, ({ kind, id, head }, _end, say) => {
    if (kind === KIND.request && (head as RequestHead).method === 'cluster.members')
      say({ kind: KIND.answer, id, head: [member] })
  })
  const { code, stdout, stderr } = await commands(t, dir)(['members', '--data', dir, '--timeout', '3s'])
  assert.equal(code, 0, stderr)
  assert.deepEqual(JSON.parse(stdout), [{ ...member, version: null }])
})
