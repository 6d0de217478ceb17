// How nodes react to changes of the network, tested in separate namespaces.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'

async function apart(script: string): Promise<string> {
  const asRoot = process.getuid?.() === 0 ? [] : ['--map-root-user']
  const command = [...asRoot, '--net', '--mount', process.execPath, join(import.meta.dirname, script)]
  return (await promisify(execFile)('unshare', command, { timeout: 60_000 })).stdout
}

test('nodes start without a network, find each other by multicast when there is one, and again after an interruption', async () => {
  assert.equal(await apart('network-comes-and-goes.ts'), '2 problems\nfound again\n')
})

test('DNS servers that the machine gets later are used', async () => {
  assert.equal(await apart('resolvers-change.ts'), '127.0.0.7 127.0.0.8\n')
})
