// A node with the unchanged config of docs/deploy, in a network namespace of its own.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { bin } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { folder } from '../deploy/files.ts'

/** Prints the addresses that accept connections. The node ends with the namespace. */
const SCRIPT = `
  ip link set lo up
  "$@" >&2 &
  until curl -fs -o /dev/null http://127.0.0.1:4000/readyz; do kill -0 $! || exit 1; sleep 0.2; done
  for host in 127.0.0.1 ::1; do for port in 4000 4100 9568; do
    if (: <>/dev/tcp/$host/$port) 2>/dev/null; then echo "$host $port"; fi
  done; done`

async function openPorts(t: TestContext, wrapper: readonly string[]): Promise<string[]> {
  const env = {
    PATH: process.env['PATH'],
    CONCORD_CONFIG: join(folder, 'concord.config.yaml'),
    CONCORD_DATA_DIR: await temporary(t),
    CONCORD_CLUSTER_MEMBERS: 'n1=127.0.0.1:4100',
    CONCORD_CLUSTER_SECRET: 'f3'.repeat(32),
  }
  const namespaces = ['--user', '--map-root-user', '--net', '--pid', '--fork', '--kill-child', '--mount-proc']
  const args = [...namespaces, 'bash', '-ec', SCRIPT, 'bash', ...wrapper, process.execPath, bin, 'start']
  const { stdout } = await promisify(execFile)('unshare', args, { env, signal: t.signal })
  return stdout.trim().split('\n')
}

const portsOf = (host: string): string[] => [4000, 4100, 9568].map((port) => `${host} ${port}`)

test('all ports accept both IP versions', async (t) => {
  assert.deepEqual(await openPorts(t, []), [...portsOf('127.0.0.1'), ...portsOf('::1')])
})

test('all ports accept IPv4 where the kernel has no IPv6', async (t) => {
  const wrapper = ['python3', join(import.meta.dirname, 'without-ipv6.py')]
  assert.deepEqual(await openPorts(t, wrapper), portsOf('127.0.0.1'))
})
