/** Real servers for the tests of the adapter for Socket.IO. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { TestContext } from 'node:test'
import { Server, type ServerOptions } from 'socket.io'
import type { StoreSource } from '../../../runtime/adapters/arguments.ts'
import { createAdapter } from '../../../runtime/adapters/socket.io.ts'
import type { Concord, Store } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { keysOf } from './support.ts'

export interface Instance {
  readonly io: Server
  readonly port: number
  readonly errors: Error[]
}

export const RECOVERY = { connectionStateRecovery: {} }

export const store = (t: TestContext, retainBytes = 2 ** 26): Promise<Concord> =>
  memoryNode(t, { plugins: { 'event-stream': { retainBytes } } })

export async function server(
  t: TestContext,
  db: StoreSource,
  options: Partial<ServerOptions> = {},
): Promise<Instance> {
  const http = createServer()
  const errors: Error[] = []
  const io = new Server(http, options)
  io.adapter(createAdapter(db, { heartbeatInterval: 500, onError: (error) => errors.push(error) }))
  atEnd(t, () => io.close())
  await once(http.listen(0, '127.0.0.1'), 'listening')
  return { io, port: (http.address() as AddressInfo).port, errors }
}

export async function pair(
  t: TestContext,
  db: Store,
  options?: Partial<ServerOptions>,
): Promise<[Instance, Instance]> {
  const a = await server(t, db, options)
  const b = await server(t, db, options)
  await until('both servers are known', async () => (await keysOf(db, 'socket.io/servers/')).length === 2)
  return [a, b]
}

export const names = (events: unknown[][]): unknown[] => events.map(([name]) => name)

/** `db` with other methods in place of some, also in the stores that `with` derives. */
export const withMethods = (db: Store, methods: Partial<Store>): Store =>
  new Proxy(db, {
    get(_, name: keyof Store) {
      if (name === 'with') return (defaults: object) => withMethods(db.with(defaults), methods)
      const found = methods[name] ?? db[name]
      return typeof found === 'function' ? found.bind(db) : found
    },
  })

/** A store whose messages are delayed from `hold` until `release`. */
export function delayable(db: Store): { db: Store; hold(): void; release(): void } {
  let gate = Promise.withResolvers<void>()
  gate.resolve()
  return {
    db: withMethods(db, { publish: (...given) => gate.promise.then(() => db.publish(...given)) }),
    hold: () => void (gate = Promise.withResolvers()),
    release: () => gate.resolve(),
  }
}
