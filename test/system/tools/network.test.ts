// How nodes react to changes of the network, tested in separate namespaces.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { temporary } from '../../support/node.ts'

const SCRIPT_MS = 180_000
/** The example starts six instances, in two rounds. */
const EXAMPLE_MS = 540_000

async function apart(limitMs: number, script: string, ...args: string[]): Promise<string> {
  const asRoot = process.getuid?.() === 0 ? [] : ['--map-root-user']
  const namespaces = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']
  const command = [...asRoot, ...namespaces, process.execPath, join(import.meta.dirname, script), ...args]
  // While it waits for its child, unshare ignores SIGTERM.
  return (await promisify(execFile)('unshare', command, { timeout: limitMs, killSignal: 'SIGKILL' })).stdout
}

test('nodes start without a network, find each other by multicast when there is one, and again after an interruption', async () => {
  assert.equal(await apart(SCRIPT_MS, 'network-comes-and-goes.ts'), '2 problems\nfound again\n')
})

test('DNS servers that the machine gets later are used', async () => {
  assert.equal(await apart(SCRIPT_MS, 'resolvers-change.ts'), '127.0.0.7 127.0.0.8\n')
})

for (const manifest of ['compose.yaml', 'kubernetes.yaml'])
  test(
    `with the variables of ${manifest}, the example of the autopilot keeps a session when all its instances are replaced at once`,
    { timeout: EXAMPLE_MS + 60_000 },
    async (t) => {
      const visits = [1, 2, 3, 4, 5, 6].map((count) => `{"yours":${count},"total":${count}}\n`)
      const printed = await apart(EXAMPLE_MS, 'autopilot-example.ts', manifest, await temporary(t))
      assert.equal(printed, visits.join(''))
    },
  )
