/**
 * Holds an HTTP response back until its session has been written. express-session sends the headers while it is still
 * saving, and a browser follows a redirect as soon as it has them. Another process would then read the old session.
 *
 * The response itself goes on as usual. Only its bytes wait, in the buffer of the corked socket, as on a slow network.
 */
import type { ServerResponse } from 'node:http'
import { Writable } from 'node:stream'

/** `headersSent` is true once the headers are composed, but `_headerSent` only once they were passed to the socket. */
type Response = ServerResponse & { readonly _headerSent?: boolean }

/** Express sets `res`. Without Express, only the socket knows the response. `store.load` passes a request with neither. */
export interface SessionRequest {
  readonly res?: Response
  readonly socket?: { readonly _httpMessage?: Response | null }
}

/** For each corked socket, the number of writes for which it waits. */
const holds = new WeakMap<Writable, number>()

function holdSocket(socket: Writable): void {
  const count = holds.get(socket) ?? 0
  holds.set(socket, count + 1)
  if (count > 0) return
  socket.cork()
  // `response.end()` uncorks its socket, however often that was corked.
  socket.uncork = () => undefined
}

function releaseSocket(socket: Writable): void {
  const count = holds.get(socket)! - 1
  holds.set(socket, count)
  if (count > 0) return
  Reflect.deleteProperty(socket, 'uncork')
  for (let corks = socket.writableCorked; corks > 0; corks--) socket.uncork()
}

/** Holds a response until `write` has ended. One whose headers have left is not held, so a stream of events flows on. */
function hold(response: Response | undefined, write: Promise<unknown>): void {
  const socket = response?.req?.socket
  if (!(socket instanceof Writable) || response?.['_headerSent'] === true) return
  holdSocket(socket)
  const release = (): void => releaseSocket(socket)
  write.then(release, release)
}

const responseOf = (request: SessionRequest | undefined): Response | undefined =>
  request?.res ?? request?.socket?.['_httpMessage'] ?? undefined

export class ResponseHolds {
  /** The open responses, by the id of their session. The library passes only that id to `destroy`. */
  readonly #responsesById = new Map<string, Set<Response>>()

  /** Records that `request` uses the session `id`, until its response closes. */
  add(id: string, request: SessionRequest | undefined): void {
    const response = responseOf(request)
    if (response?.closed !== false) return
    const responses = this.#responsesById.get(id) ?? new Set()
    if (responses.has(response)) return
    this.#responsesById.set(id, responses.add(response))
    response.once('close', () => {
      responses.delete(response)
      if (responses.size === 0) this.#responsesById.delete(id)
    })
  }

  /** Holds the response of `request` until `write` has ended, and returns `write`. */
  holdOne<R>(request: SessionRequest | undefined, write: Promise<R>): Promise<R> {
    hold(responseOf(request), write)
    return write
  }

  /** Holds the responses of all requests that use the session `id` until `write` has ended, and returns `write`. */
  holdAll<R>(id: string, write: Promise<R>): Promise<R> {
    for (const response of this.#responsesById.get(id) ?? []) hold(response, write)
    return write
  }
}
