/** The users of one application, who are logged in and ask for pages in turn. */
import { Connection } from '../http/connection.ts'
import { expect } from '../measure.ts'

export const PAGE_BYTES = 20_000
const PAGES = 200

export class Visitors {
  readonly #port: number
  readonly #cookies: string[] = []
  #sent = 0

  constructor(port: number) {
    this.#port = port
  }

  async logIn(users: number): Promise<void> {
    for (let user = 0; user < users; user++) {
      const response = await fetch(`http://127.0.0.1:${this.#port}/login`, {
        headers: { 'x-user': `u${user}` },
      })
      const body = await response.text()
      expect(body === 'ok' && response.headers.has('x-ratelimit-remaining'), 'a login', body)
      this.#cookies.push(response.headers.getSetCookie()[0]!.split(';')[0]!)
    }
  }

  /** Resolves with the latency of each request, in µs. */
  async visit(connections: number, requests: number): Promise<number[]> {
    const end = this.#sent + requests
    const latencies: number[] = []
    const browse = async (): Promise<void> => {
      const connection = await Connection.to(this.#port)
      while (this.#sent < end) {
        const user = this.#sent % this.#cookies.length
        const id = this.#sent++ % PAGES
        const request = `GET /pages/${id} HTTP/1.1\r\nHost: 127.0.0.1\r\nX-User: u${user}\r\nCookie: ${this.#cookies[user]}\r\n\r\n`
        const fromMs = performance.now()
        const page = await connection.ask(Buffer.from(request))
        latencies.push((performance.now() - fromMs) * 1000)
        expect(page.length === PAGE_BYTES && page.startsWith(`${id} `), 'a page', id)
      }
      connection.end()
    }
    await Promise.all(Array.from({ length: connections }, browse))
    return latencies
  }
}
