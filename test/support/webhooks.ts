/** A real HTTP server that receives the messages of the example plugin `webhooks`. */
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { TestContext } from 'node:test'
import { atEnd } from './node.ts'

interface Message {
  readonly cluster: string
  readonly revision: number
  readonly changes?: readonly { readonly key: string }[]
  readonly gap?: true
}

export interface Receiver {
  /** The options with which the plugin posts the keys below `orders/` to this receiver. */
  readonly options: { readonly url: string; readonly prefix: string }
  /** Every request so far, whatever its answer was. */
  readonly requests: { readonly body: string; readonly signature: unknown }[]
  /** Answers each request. Replace it to make the receiver fail. */
  answer: (response: ServerResponse) => unknown
  messages(): Message[]
  /** The keys of all requests in their order, with `gap` for each message that reports one. */
  keys(): string[]
}

export const accept = (response: ServerResponse): unknown => response.end()

export async function startReceiver(t: TestContext): Promise<Receiver> {
  const server = createServer((request, response) => {
    let body = ''
    request.setEncoding('utf8').on('data', (piece: string) => (body += piece))
    request.once('end', () => {
      receiver.requests.push({ body, signature: request.headers['x-signature'] })
      receiver.answer(response)
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  atEnd(t, async () => server.close().closeAllConnections())
  const receiver: Receiver = {
    options: { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, prefix: 'orders/' },
    requests: [],
    answer: accept,
    messages: () => receiver.requests.map(({ body }) => JSON.parse(body) as Message),
    keys: () => receiver.messages().flatMap(({ changes }) => changes?.map(({ key }) => key) ?? ['gap']),
  }
  return receiver
}
