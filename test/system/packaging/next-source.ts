// The server from which the application in fixtures/next-reference reads its records.

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { pick, seededIntegers } from '../../support/seeds.ts'

/** Next.js' own cache takes a fetch of at most 2 MiB in base64, which the larger text exceeds. */
const PADDING = { large: prose(1_500_000), huge: prose(2_000_000) }

/** Words of which a few are frequent. Like English, they compress to about a third. */
function prose(length: number): string {
  const chance = seededIntegers(1)
  const letters = 'eeeetttaaaoooiinnsshhrrdlcumwfgypbvk'.split('')
  const word = (): string => Array.from({ length: 2 + chance(8) }, () => pick(chance, letters)).join('')
  const words = Array.from({ length: 5000 }, word)
  let text = ''
  while (text.length < length) text += ` ${words[Math.floor(words.length ** (chance(10_000) / 10_000))]}`
  return text
}

export class Source {
  /** The records that have changed. Any other is `missing` or `moved` if its name says so, and otherwise `original`. */
  readonly texts = new Map<string, string>()
  /** The records for which it answers 503. */
  readonly failing = new Set<string>()
  #requests: Record<string, number> = {}
  readonly #server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    const name = request.url!.slice(1)
    this.#requests[name] = (this.#requests[name] ?? 0) + 1
    if (this.failing.has(name)) response.writeHead(503).end()
    else response.end(this.#textOf(name))
  })

  /** Resolves to its URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /** The number of requests for each record since the last call. */
  takeRequests(): Record<string, number> {
    const requests = this.#requests
    this.#requests = {}
    return requests
  }

  close(): void {
    this.#server.close().closeAllConnections()
  }

  #textOf(name: string): string {
    const text = this.texts.get(name) ?? /missing|moved/.exec(name)?.[0] ?? 'original'
    return text + (Object.entries(PADDING).find(([size]) => name.includes(size))?.[1] ?? '')
  }
}
