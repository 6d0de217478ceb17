/** Redis as a peer: `redis-server` from the PATH with `appendfsync always`, through ioredis. */
import { join } from 'node:path'
import type { Redis } from 'ioredis'
import { freePorts, startServer, versionOfServer } from '../servers.ts'
import { temporaryDirectory } from '../stores.ts'
import { importIfPresent, type Peer, skipped } from './peer.ts'

export interface RedisServer {
  readonly pid: number
  readonly socketPath: string
  /**
   * A connection that is closed with the stack. `pipelined`: the commands of one pass of the event loop are sent
   * together, which is faster for many callers, and slower for one.
   */
  connect(options: { readonly pipelined: boolean }): Promise<Redis>
  /** CPU time that all threads of the server have used. */
  cpuMicros(): Promise<number>
}

/**
 * Undefined, with the reason on stderr, when the server or its client is not installed.
 *
 * @param options `hasLog: false` writes nothing until `SAVE`. `dir` has the files of an earlier server.
 */
export async function startRedis(
  stack: AsyncDisposableStack,
  transport: 'tcp' | 'socket',
  options: { readonly hasLog?: boolean; readonly dir?: string } = {},
): Promise<RedisServer | undefined> {
  if (versionOfServer('redis-server') === undefined) return skipped('Redis', 'redis-server is not installed')
  const ioredis = await importIfPresent('Redis', () => import('ioredis'))
  if (ioredis === undefined) return undefined
  const dir = options.dir ?? stack.use(await temporaryDirectory()).dir
  const [host, path] = ['127.0.0.1', join(dir, 'redis.sock')]
  const port = transport === 'tcp' ? (await freePorts(1))[0]! : 0
  const settings = {
    bind: host,
    port,
    unixsocket: path,
    dir,
    save: '',
    appendonly: options.hasLog === false ? 'no' : 'yes',
    appendfsync: 'always',
  }
  const args = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, String(value)])
  const pid = await startServer(stack, 'redis-server', args, /ready to accept connections/i)
  const connect: RedisServer['connect'] = async ({ pipelined }) => {
    const client = new ioredis.Redis({
      ...(transport === 'tcp' ? { host, port } : { path }),
      enableAutoPipelining: pipelined,
      lazyConnect: true,
      retryStrategy: () => null,
    })
    stack.defer(() => client.disconnect())
    await client.connect()
    return client
  }
  const admin = await connect({ pipelined: false })
  const cpuMicros = async (): Promise<number> => {
    const seconds = (await admin.info('cpu')).matchAll(/^used_cpu_(?:sys|user):([\d.]+)/gm)
    return [...seconds].reduce((sum, [, each]) => sum + Number(each) * 1e6, 0)
  }
  return { pid, socketPath: path, connect, cpuMicros }
}

export const redisPeer = (client: Redis, name = 'Redis'): Peer => ({
  name,
  put: (key, value) => client.set(key, value),
  putMany: (items) => client.mset(items.flatMap(({ key, value }) => [key, value])),
  get: (key) => client.get(key),
})
