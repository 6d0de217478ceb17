/**
 * Reads the body of a request for its route, and keeps parsed bodies from exhausting the heap.
 *
 * `bodyBytes` limits only the text. Parsed JSON can be twenty times as large: 15 MB of `{},` become 320 MB of objects.
 * So the size of the result is estimated before it is built. All requests in progress share one budget for it.
 */
import type { ServerResponse } from 'node:http'
import type { FastifyRequest } from 'fastify'
import { oldGenerationBytes } from '../../../engine/helpers/heap-size.ts'
import { ConcordError, readJson, type Route } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { takesBody } from '../routes/field-places.ts'
import { mediaType } from '../routes/route-call.ts'
import { decodeJson } from '../routes/body-text.ts'
import { whenClosed } from './response-close.ts'

const MiB = 2 ** 20
/** A shorter text is parsed without being counted. */
const SMALL_LENGTH = 1024

export class BodyReader {
  readonly #budgetBytes = oldGenerationBytes() / 8
  /** The limit for one body. Even on a large heap, building millions of objects would block the node for seconds. */
  readonly #maxBytes: number
  #heldBytes = 0

  constructor(bodyBytes: number) {
    this.#maxBytes = Math.min(this.#budgetBytes, Math.max(128 * MiB, 8 * bodyBytes))
  }

  /**
   * Returns parsed JSON, or the raw bytes if the route accepts their media type. Returns undefined if the request has no
   * body. Even if the route takes no body, JSON is parsed, because it may hold fields of the query.
   */
  read(route: Route, { headers, body }: FastifyRequest, response: ServerResponse): unknown {
    const { bodyTypes = [], hasStream = false } = route
    const bytes = body as Buffer | undefined
    if (!hasStream && (bytes === undefined || (bytes.length === 0 && !takesBody(route)))) return undefined
    const encoding = headers['content-encoding'] ?? 'identity'
    if (encoding !== 'identity' && route.headers?.['content-encoding'] === undefined)
      throw unsupported('Content-Encoding: expected none; send the body uncompressed')
    if (hasStream) return undefined
    const type = mediaType(headers['content-type'])
    if (type === 'application/json' || !takesBody(route)) return this.#parse(decodeJson(bytes!), response)
    if (bodyTypes.includes(type)) return bytes
    throw unsupported(`Content-Type: expected ${['application/json', ...bodyTypes].join(' or ')}`)
  }

  /** `readJson` refuses duplicate fields, numbers that would be rounded or infinite, and deep nesting. */
  #parse(text: string, response: ServerResponse): unknown {
    if (text.length >= SMALL_LENGTH) this.#hold(parsedBytesOf(text), response)
    try {
      return readJson(text)
    } catch (error) {
      throw ConcordError.is(error) ? new HttpError('INVALID_REQUEST', error.message) : error
    }
  }

  /** Counts the bytes until the response has ended. */
  #hold(bytes: number, response: ServerResponse): void {
    if (bytes > this.#maxBytes) {
      const text = `body: found so many objects, lists and fields that they would take ${Math.ceil(bytes / MiB)} MiB of memory, expected at most ${Math.floor(this.#maxBytes / MiB)} MiB. Send fewer or smaller values`
      throw new HttpError('PAYLOAD_TOO_LARGE', text)
    }
    if (this.#heldBytes + bytes > this.#budgetBytes)
      throw new ConcordError(
        'OVERLOADED',
        'the bodies of other requests fill the memory for them; retry later',
      )
    this.#heldBytes += bytes
    whenClosed(response, () => (this.#heldBytes -= bytes))
  }
}

const unsupported = (text: string): HttpError => new HttpError('UNSUPPORTED_MEDIA_TYPE', text)

/** Estimates the heap that parsed JSON takes, apart from the characters of its strings. The text need not be valid. */
function parsedBytesOf(text: string): number {
  let bytes = 0
  let isInString = false
  for (let at = 0; at < text.length; at++) {
    const character = text[at]
    if (character === '"') {
      isInString = !isInString
      if (isInString) bytes += 32
    } else if (character === '\\') at++
    else if (isInString) continue
    else if (character === '{' || character === '[') bytes += 64
    else if (character === ':') bytes += 24
    else if (character === ',') bytes += 16
  }
  return bytes
}
