/** Clients that keep their connections in use, as a proxy does, while a server shuts down. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, type IncomingMessage, get } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

/** Between two requests of a client. */
const PAUSE_MS = 20
/** Well below the server's keepAliveTimeout, after which it may end an idle connection. */
const IDLE_MS = 3000

/**
 * Opens four connections. Two send one request after another; two are idle until `resume()`, and then do the same.
 * `resume()` resolves when a response has ended each connection, and rejects if a request has failed.
 */
export async function busyClients(url: string, status: number): Promise<{ resume(): Promise<unknown> }> {
  /** Resolves with whether the connection stays open. */
  async function ask(agent: Agent): Promise<boolean> {
    const [response] = (await once(get(url, { agent }), 'response')) as [IncomingMessage]
    const body = await text(response)
    assert.equal(response.statusCode, status, body)
    return response.headers.connection !== 'close'
  }
  async function repeat(agent: Agent): Promise<void> {
    while (await ask(agent)) await sleep(PAUSE_MS)
  }
  const agents = Array.from({ length: 4 }, () => new Agent({ keepAlive: true, maxSockets: 1 }))
  const openedAt = performance.now()
  await Promise.all(agents.map(ask))
  const busy = Promise.all(agents.slice(0, 2).map(repeat))
  // resume() reports the failure.
  busy.catch(() => undefined)
  const idle = (): Agent[] => (performance.now() - openedAt < IDLE_MS ? agents.slice(2) : [])
  return { resume: () => Promise.all([busy, ...idle().map(repeat)]) }
}
