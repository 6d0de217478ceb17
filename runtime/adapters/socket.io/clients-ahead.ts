/**
 * Keeps a recovered client from getting an event twice. A server delivers its own events before it has published them.
 * So a client can get event 7 on server A, and move to server B before that event arrives there. B must then leave the
 * client out of A's events up to number 7.
 */
import type { Position } from './position.ts'

export class ClientsAhead {
  /** By former server and socket id, the number of that server's last message which the client has. No map is empty. */
  readonly #byServer = new Map<string, Map<string, number>>()

  add(sid: string, { server, number }: Position): void {
    this.#byServer.getOrInsertComputed(server, () => new Map()).set(sid, number)
  }

  remove(sid: string, server: string): void {
    const clients = this.#byServer.get(server)
    clients?.delete(sid)
    if (clients?.size === 0) this.#byServer.delete(server)
  }

  /** Forgets the clients that message `number` of `server` is new to, and returns the socket ids of those that have it. */
  advance(server: string, number: number): Iterable<string> {
    const clients = this.#byServer.get(server)
    if (clients === undefined) return []
    for (const [sid, lastNumber] of clients) if (lastNumber < number) this.remove(sid, server)
    return clients.keys()
  }
}
