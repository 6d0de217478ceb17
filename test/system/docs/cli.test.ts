/** Runs the examples of docs/cli.md. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { commands, startNode } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'

const page = readFileSync(new URL('../../../docs/cli.md', import.meta.url), 'utf8')
const blocksIn = (language: string): string[] =>
  [...page.matchAll(new RegExp(`^\`\`\`${language}\\n([^]*?)^\`\`\`$`, 'gm'))].map(([, text]) => text!)

test('the transaction and the exported line are accepted', async (t) => {
  const cwd = await temporary(t)
  const [transaction, exported] = blocksIn('json')
  writeFileSync(join(cwd, 'txn.json'), transaction!)
  writeFileSync(join(cwd, 'export.jsonl'), exported!)
  const node = await startNode(t, cwd, [])
  await node.ready
  const concord = commands(t, cwd)
  assert.equal((await concord(['txn', '--file', 'txn.json'])).code, 0)
  assert.equal((await concord(['txn', '--file', 'txn.json'])).code, 6)
  assert.equal((await concord(['import', 'export.jsonl', '--yes'])).code, 0)
  const again = JSON.parse((await concord(['export', 'session/'])).stdout) as object
  assert.deepEqual({ ...again, ttl: 0 }, { ...(JSON.parse(exported!) as object), ttl: 0 })
})

test('each command in a shell block is a verb of the tables, with flags of that verb', () => {
  const rows = page.split('\n').filter((line) => line.startsWith('| `'))
  const lines = [
    ...blocksIn('sh')
      .join('')
      .matchAll(/\bconcord(?:-kv)? ((?:tls )?\w+)(.*?)(?: -- | #|$)/gm),
  ]
  assert.ok(lines.length >= 12)
  for (const [line, verb, rest] of lines) {
    const row = rows.find((one) => new RegExp(`^\\| \`${verb}[ \`]`).test(one))
    assert.ok(row !== undefined, line)
    for (const flag of rest!.match(/--[\w-]+/g) ?? []) assert.ok(row.includes(`\`${flag}\``), line)
  }
})
