/**
 * One address in front of a server, as a load balancer or a NAT gateway is. Unlike a link of runtime/dev/, which delays
 * data, it loses it: a connection can stay silent for ever while new ones work.
 */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { resetSocket } from '../reset-socket.ts'
import { urlOf } from './login.ts'

interface Target {
  readonly port: number
}

interface Connection {
  readonly sockets: readonly Socket[]
  dropsRequests: boolean
  dropsReplies: boolean
}

/** The text of a statement of Concord in the bytes of a request. A prepared one has it only the first time. */
const STATEMENT = /\/\* concord \S+ \*\/ ([^\0]{0,2000})/

export async function startProxy(target: Target): Promise<PostgresProxy> {
  const proxy = new PostgresProxy(target)
  await proxy.listening
  return proxy
}

export class PostgresProxy implements AsyncDisposable {
  /** Gets the first 2,000 characters of each statement of Concord, and can hold it back until a promise settles. */
  beforeStatement: ((text: string) => Promise<void> | undefined) | undefined
  /** The number of connections that clients have opened so far. */
  accepted = 0
  readonly #server = createServer({ noDelay: true }, (client) => this.#accept(client))
  readonly listening: Promise<unknown> = once(this.#server.listen(0, '127.0.0.1'), 'listening')
  readonly #connections = new Set<Connection>()
  #target: Target
  #fault: 'both' | 'replies' | 'refuse' | undefined

  constructor(target: Target) {
    this.#target = target
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port
  }

  /** Of the role `app`. */
  get url(): string {
    return urlOf(this.port)
  }

  /** The number of open connections of clients. */
  get connections(): number {
    return [...this.#connections].filter(({ sockets: [client] }) => !client!.destroyed).length
  }

  /** Resets all open connections. */
  reset(): void {
    for (const { sockets } of this.#connections) sockets.forEach(resetSocket)
    this.#connections.clear()
  }

  /** Drops the data of open and new connections. With `replies`, the server still executes what it is sent. */
  blackhole(direction: 'both' | 'replies' = 'both'): void {
    this.#fault = direction
  }

  /** Drops the data of the open connections for ever. New ones work. */
  silence(): void {
    for (const connection of this.#connections) connection.dropsRequests = connection.dropsReplies = true
  }

  /** Reads no more from the server on the open connections, like a client whose process is frozen. */
  freeze(): void {
    for (const { sockets } of this.#connections) sockets[1]!.pause()
  }

  /** Resets open connections, and each new one. */
  refuse(): void {
    this.#fault = 'refuse'
    this.reset()
  }

  /** Ends `blackhole` and `refuse`. A connection that has lost data stays silent until it is reset. */
  restore(): void {
    this.#fault = undefined
  }

  /** New connections go to another server. */
  retarget(target: Target): void {
    this.#target = target
  }

  async close(): Promise<void> {
    this.reset()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #hold(request: Buffer): Promise<void> | undefined {
    if (this.beforeStatement === undefined) return undefined
    const text = STATEMENT.exec(request.toString('latin1'))?.[1]
    return text === undefined ? undefined : this.beforeStatement(text)
  }

  #accept(client: Socket): void {
    this.accepted++
    client.on('error', () => undefined)
    if (this.#fault === 'refuse') return resetSocket(client)
    const server = connect({ host: '127.0.0.1', port: this.#target.port, noDelay: true })
    server.on('error', () => undefined)
    const connection: Connection = { sockets: [client, server], dropsRequests: false, dropsReplies: false }
    this.#connections.add(connection)
    const forward = (from: Socket, to: Socket, isDropped: () => boolean): void => {
      const pass = (data: Buffer): void => {
        if (isDropped() || to.destroyed || to.write(data)) return
        from.pause()
        to.once('drain', () => from.resume())
      }
      from.on('data', (data: Buffer) => {
        const held = from === client ? this.#hold(data) : undefined
        if (held === undefined) return pass(data)
        from.pause()
        void held.finally(() => {
          from.resume()
          pass(data)
        })
      })
      from.once('close', (hasFailed) => {
        if (to.destroyed) this.#connections.delete(connection)
        else if (isDropped()) to.resume()
        else if (hasFailed) resetSocket(to)
        else to.resume().end()
      })
    }
    forward(client, server, () => (connection.dropsRequests ||= this.#fault === 'both'))
    forward(server, client, () => (connection.dropsReplies ||= this.#fault !== undefined))
  }
}
