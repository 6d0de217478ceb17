/**
 * etcd as a peer: `etcd` from the PATH, through the package etcd3. With many callers that client's gRPC limits the
 * throughput, not the server: see the CPU time of its cases.
 */
import { join } from 'node:path'
import type { Etcd3 } from 'etcd3'
import { expect } from '../measure.ts'
import { freePorts, startServer, versionOfServer } from '../servers.ts'
import { temporaryDirectory } from '../stores.ts'
import { importIfPresent, type Item, type Peer, skipped } from './peer.ts'

/** By default a transaction has at most 128 operations, and a batch would need four commits. */
const MAX_TXN_OPS = 500
/** Every put adds a revision, and nothing compacts them. */
const QUOTA_BYTES = 8 * 2 ** 30

interface Etcd extends Peer {
  readonly pids: readonly number[]
}

/** Starts `size` members, and calls the leader. Undefined, with the reason on stderr, when etcd is not installed. */
export async function etcdPeer(stack: AsyncDisposableStack, size: number): Promise<Etcd | undefined> {
  if (versionOfServer('etcd') === undefined) return skipped('etcd', 'etcd is not installed')
  const etcd3 = await importIfPresent('etcd', () => import('etcd3'))
  if (etcd3 === undefined) return undefined
  const { clientUrls, pids } = await startMembers(stack, size)
  const clients = clientUrls.map((hosts) =>
    stack.adopt(new etcd3.Etcd3({ hosts, grpcOptions: { 'grpc.enable_http_proxy': 0 } }), (each) =>
      each.close(),
    ),
  )
  const { kv } = await leaderOf(clients)
  return {
    name: 'etcd',
    pids,
    put: (key, value) => kv.put(encode({ key, value })),
    async putMany(items) {
      const { responses } = await kv.txn({ success: items.map((item) => ({ request_put: encode(item) })) })
      expect(responses.length === items.length, 'etcd txn', responses.length)
    },
    // etcd's fastest read: like Concord's leader with its lease, it does not ask the other members.
    get: async (key) =>
      (await kv.range({ key: Buffer.from(key), serializable: true })).kvs[0]?.value.toString(),
  }
}

const encode = ({ key, value }: Item): { key: Buffer; value: Buffer } => ({
  key: Buffer.from(key),
  value: Buffer.from(value),
})

async function startMembers(
  stack: AsyncDisposableStack,
  size: number,
): Promise<{ clientUrls: string[]; pids: number[] }> {
  const { dir } = stack.use(await temporaryDirectory())
  const urls = (await freePorts(2 * size)).map((port) => `http://127.0.0.1:${port}`)
  const [clientUrls, peerUrls] = [urls.slice(0, size), urls.slice(size)]
  const starting = clientUrls.map((clientUrl, i) => {
    const settings = {
      name: `n${i}`,
      'data-dir': join(dir, `n${i}`),
      'listen-client-urls': clientUrl,
      'advertise-client-urls': clientUrl,
      'listen-peer-urls': peerUrls[i],
      'initial-advertise-peer-urls': peerUrls[i],
      'initial-cluster': peerUrls.map((url, member) => `n${member}=${url}`).join(','),
      'max-txn-ops': MAX_TXN_OPS,
      'quota-backend-bytes': QUOTA_BYTES,
    }
    const args = Object.entries(settings).map(([name, value]) => `--${name}=${value}`)
    return startServer(stack, 'etcd', args, /ready to serve client requests/)
  })
  return { clientUrls, pids: await Promise.all(starting) }
}

async function leaderOf(clients: readonly Etcd3[]): Promise<Etcd3> {
  for (const client of clients) {
    const { header, leader } = await client.maintenance.status()
    if (header.member_id === leader) return client
  }
  throw new Error('etcd has no leader')
}
