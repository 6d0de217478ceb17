/**
 * Request bodies as streams. The server normally ends a request that does not arrive in time. An upload may take as
 * long as data arrives, and ends when the client sends nothing.
 */
import type { Socket } from 'node:net'
import type { Clock } from '../../../engine/plugin.ts'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { HttpError } from '../problem.ts'

const SILENCE_MS = 30_000

const uploading = new WeakSet<Socket>()

/** Leaves bodies of any type unread, for the routes in this scope of the server. */
export function takeStreams(app: FastifyInstance): void {
  app.removeAllContentTypeParsers()
  app.addContentTypeParser('*', (_request, _body, done) => done(null, undefined))
}

/**
 * The body of an authorized call. Until all of it has been read, the connection is marked to close after the
 * response, so that the rest is not read for nothing.
 */
export async function* uploadOf(
  { raw }: FastifyRequest,
  reply: FastifyReply,
  clock: Clock,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { socket } = raw
  const chunks = raw.iterator({ destroyOnReturn: false }) as AsyncIterator<Uint8Array>
  const silent = (): void => {
    raw.destroy(new HttpError('REQUEST_TIMEOUT', `nothing has arrived for ${SILENCE_MS / 1000} s`))
  }
  // The timeout runs only while the node waits for the client, not while the route processes data.
  const next = async (): Promise<IteratorResult<Uint8Array>> => {
    const timer = clock.after(SILENCE_MS, silent)
    try {
      return await chunks.next()
    } finally {
      clock.cancel(timer)
    }
  }
  uploading.add(socket)
  try {
    for (let result = await next(); result.done !== true; result = await next()) yield result.value
    // Keep `Connection: close` if the connection ends anyway, or the client would send its next request on it.
    if (raw.httpVersionMajor >= 2 || reply.raw.shouldKeepAlive) reply.removeHeader('connection')
  } finally {
    uploading.delete(socket)
    // The rest can be discarded only if nothing else reads the request.
    await chunks.return?.()
  }
}

/** Whether this error is the server's time limit for a request, reached by a running upload. */
export const isTimeoutOfUpload = ({ code }: NodeJS.ErrnoException, socket: Socket): boolean =>
  code === 'ERR_HTTP_REQUEST_TIMEOUT' && uploading.has(socket)
