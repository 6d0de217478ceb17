/** Follows "Three nodes on one machine" of docs/cluster.md. Only the ports differ. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { project } from '../../engine/plugin-host/project.ts'
import { commands, startNode } from '../../support/cli/command.ts'
import { atEnd } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

const PORTS = ['4001', '4002', '4003', '4101', '4102', '4103']

test('three nodes on one machine form a cluster, and serve the commands of cluster.md', async (t) => {
  const ports = await freePorts(PORTS.length)
  const section = readFileSync(new URL('../../../docs/cluster.md', import.meta.url), 'utf8')
    .split(/^## /m)
    .find((text) => text.startsWith('Three nodes on one machine'))!
    .replaceAll(new RegExp(PORTS.join('|'), 'g'), (port) => String(ports[PORTS.indexOf(port)]))
  const at = project()
  atEnd(t, async () => at[Symbol.dispose]())
  at.write('concord.config.mjs', /^```js\n([^]*?)^```/m.exec(section)![1]!)

  const env: Record<string, string> = { CONCORD_CLUSTER_SECRET: 'the same secret for all' }
  const starts = [...section.matchAll(/^CONCORD_NODE_ID=(\w+) npx --no-install concord-kv start/gm)]
  await Promise.all(starts.map(([, id]) => startNode(t, at.dir, [], { ...env, CONCORD_NODE_ID: id! })))
  for (const port of ports.slice(0, 3))
    await until('the node is ready', async () => (await fetch(`http://127.0.0.1:${port}/readyz`)).ok)

  const run = commands(t, at.dir)
  const printed: string[] = []
  for (const [, command] of section.matchAll(/^npx --no-install concord-kv ([^#\n]+)/gm)) {
    const { code, stdout, stderr } = await run(command!.trim().split(' '), {
      env: { ...env, CONCORD_OUTPUT: 'json' },
    })
    assert.equal(code, 0, `${command}: ${stderr}`)
    env['CONCORD_TOKEN'] ??= (JSON.parse(stdout) as { token: string }).token
    printed.push(stdout)
  }
  assert.match(printed[2]!, /hello/)
  for (const id of ['n1', 'n2', 'n3']) assert.ok(printed[3]!.includes(`"${id}"`), id)
})
