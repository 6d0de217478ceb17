/**
 * Tracks requests without a response, and responses that their clients have not read yet: a closing node waits for
 * them. The server itself would not: it treats a connection as idle as soon as the response is written, and closes it
 * before the client has read everything.
 */
import type { ServerResponse } from 'node:http'

/** A closing node does not wait for a client that reads nothing of its response for this long. */
const READ_TIMEOUT_MS = 2000

export class PendingResponses {
  /** The value is true if `count` was called for the response. */
  readonly #responses = new Map<ServerResponse, boolean>()
  #counted = 0
  #onEmpty: (() => void) | undefined

  /** The number of pending responses for which `count` was called. */
  get counted(): number {
    return this.#counted
  }

  begin(response: ServerResponse): void {
    this.#responses.set(response, false)
    if (this.#onEmpty !== undefined) limitReadTime(response)
    response.once('close', () => {
      if (this.#responses.get(response) === true) this.#counted--
      this.#responses.delete(response)
      if (this.#responses.size === 0) this.#onEmpty?.()
    })
  }

  /** A response that has already ended, because its client disconnected, is not counted. */
  count(response: ServerResponse): void {
    if (this.#responses.get(response) !== false) return
    this.#responses.set(response, true)
    this.#counted++
  }

  /** For a streaming response, which does not compete with other requests. */
  uncount(response: ServerResponse): void {
    if (this.#responses.get(response) !== true) return
    this.#responses.set(response, false)
    this.#counted--
  }

  /** Resolves when all clients have read their responses, or have stopped reading. */
  async finish(): Promise<void> {
    if (this.#responses.size === 0) return
    for (const response of this.#responses.keys()) limitReadTime(response)
    await new Promise<void>((resolve) => {
      this.#onEmpty = resolve
    })
  }
}

/** The timeout restarts with every chunk that the client reads; it does not apply before there is a response. */
function limitReadTime(response: ServerResponse): void {
  response.setTimeout(READ_TIMEOUT_MS, () => {
    if (response.writableEnded) response.destroy()
  })
}
