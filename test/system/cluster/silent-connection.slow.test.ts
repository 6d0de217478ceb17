// One member of three is down, and a gateway forgets one connection between the others without a reset.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { proxyTo } from '../../runtime/transport/nodes.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'
import { addresses, localCluster, makeLeader } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'

const NAMES = ['n1', 'n2', 'n3']
const TEXT = 'the connection that carries this goes silent'

for (const [what, writer, value] of [
  ['entries', 0, TEXT],
  ['a small forwarded write', 1, TEXT],
  ['a large forwarded write', 1, TEXT.repeat(1000)],
] as const) {
  test(`a write applies once, within seconds, when the connection for ${what} goes silent`, async (t) => {
    const listen = await addresses(NAMES)
    const proxies = await Promise.all(NAMES.map((name) => proxyTo(t, listen[name]!)))
    const members = Object.fromEntries(NAMES.map((name, at) => [name, proxies[at]!.address]))
    // Without a secret, so that the proxies can read the value.
    const cluster = await localCluster(t, NAMES, { cluster: { members, secret: undefined } })
    const nodes = await Promise.all(
      NAMES.map((name) => cluster.start(name, { cluster: { listen: listen[name] } })),
    )
    await Promise.all(nodes.map((node) => node.ready(TIMEOUT_BY_CLOCK)))
    await makeLeader(nodes[0]!, 'n1')
    await nodes[2]!.close()
    const db = nodes[writer]!
    const proxy = proxies[1 - writer]!
    proxy.watch = (chunk, { near, far }) => {
      if (proxy.muted.size === 0 && chunk.includes(TEXT)) proxy.muted.add(near).add(far)
    }
    // Until the writer's own connection is open, it uses the one that its peer has dialled.
    let writes = 0
    await until('a write has met the silence', async () => {
      await db.put('key', value, { timeoutMs: 15_000 })
      writes++
      return proxy.muted.size > 0
    })
    assert.equal((await db.getEntry('key'))?.version, writes)
  })
}
