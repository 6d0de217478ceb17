/** A proxy to a node's port that a test can cut, as the failure of the machine does. */
import { once } from 'node:events'
import { type AddressInfo, type Socket, createServer, connect as connectSocket } from 'node:net'
import type { TestContext } from 'node:test'

export interface CuttableProxy {
  readonly url: string
  cut(): void
}

export interface Proxy {
  readonly url: string
  /** While it is set, every request gets this status, as from a proxy whose server is gone. */
  status: number | undefined
  /** The body of these responses. */
  body: string
  /** The number of requests that got it. */
  refused: number
  /** Ends all connections properly. */
  end(): void
}

export async function proxy(t: TestContext, url: string): Promise<Proxy> {
  const sockets = new Set<Socket>()
  const server = createServer((near) => {
    near.on('error', () => undefined)
    if (it.status !== undefined) {
      const response = `HTTP/1.1 ${it.status} Refused\r\ncontent-length: ${Buffer.byteLength(it.body)}\r\n\r\n${it.body}`
      near.once('data', () => near.end(response))
      it.refused++
      return
    }
    const far = connectSocket(Number(new URL(url).port), '127.0.0.1')
    far.on('error', () => near.destroy())
    sockets.add(near).add(far)
    near.pipe(far).pipe(near)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const it: Proxy = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    status: undefined,
    body: '',
    refused: 0,
    end: () => {
      for (const socket of sockets) socket.end()
    },
  }
  t.after(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return it
}

export async function cuttableProxy(t: TestContext, url: string): Promise<CuttableProxy> {
  const sockets = new Set<{ destroy(): void }>()
  const server = createServer((near) => {
    const far = connectSocket(Number(new URL(url).port), '127.0.0.1')
    for (const socket of [near, far]) {
      sockets.add(socket)
      socket.on('error', () => undefined)
      socket.on('close', () => void (near.destroy(), far.destroy()))
    }
    near.pipe(far).pipe(near)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const cut = (): void => {
    server.close()
    for (const socket of sockets) socket.destroy()
  }
  t.after(cut)
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, cut }
}
