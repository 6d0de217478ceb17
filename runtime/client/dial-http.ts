/**
 * Opens a client's connection to a node that is given by an `http:` or `https:` URL. Clients speak Concord's own binary
 * protocol, but reach it through the node's HTTP port. As with a WebSocket, the client sends a request with an
 * `Upgrade` header, and takes over the socket when the node answers 101.
 *
 * Most of this file turns a failure into an error that tells the user what is wrong, and tells the client whether
 * another attempt may succeed (`retryable`). There are three kinds of failure:
 * - No HTTP answer arrives, for example because nothing listens or TLS fails. This is retryable.
 * - A node refuses the request, for example because of a wrong token. It sends a "problem document", a JSON body that
 *   describes the error and says whether it is retryable.
 * - Something else answers, such as a proxy. A status of 500 or more is retryable, because the node behind the proxy
 *   may come back. Any other status suggests a wrong URL and is final, unless this URL has worked before.
 */
import { type IncomingMessage, request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import { getDefaultAutoSelectFamilyAttemptTimeout, type Socket } from 'node:net'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import { ConcordError } from '../../core/errors.ts'
import { withDeadline } from '../../core/base/time.ts'
import type { Clock } from '../../engine/ports.ts'
import { nodesShareOf } from './request.ts'
import { CONNECT_PATH, CONNECT_PROTOCOL } from '../../engine/plugin-host/routes/routes.ts'
import { KEEP_ALIVE_MS } from '../protocol/frames.ts'
import { errorOf } from '../protocol/messages.ts'
import { outside } from '../system/system-ports.ts'
import { timePerAddress } from '../system/time-per-address.ts'
import { untraced } from '../../engine/helpers/untraced.ts'
import type { OverdueDial } from './dialer.ts'
import type { Endpoint } from './dialer.ts'

/** The error codes of Node.js for a certificate that no trusted authority has signed. */
const UNKNOWN_AUTHORITY: ReadonlySet<string> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
])
/** At most this many bytes are read from the body of a response that refuses the upgrade. */
const MAX_ANSWER_BYTES = 64 * 1024
/** The beginning of `type` in the problem documents of a node. */
const PROBLEM_TYPE = 'urn:concord-kv:problem:'

export interface HttpDialOptions {
  readonly token?: string | undefined
  /** PEM text: the certificate authorities to trust. */
  readonly ca?: string | undefined
  readonly clock: Clock
}

/** Returns an endpoint whose `dial` opens a new socket to the node at `url`, or rejects with a `ConcordError`. */
export function httpEndpoint(url: URL, options: HttpDialOptions): Endpoint {
  let hasServed = false
  const markServed = (): void => {
    hasServed = true
  }
  const dial: Endpoint['dial'] = async (timeoutMs, signal, onOverdue) => {
    const handOver = ({ socket, accepted }: OverdueDial): void =>
      onOverdue({ socket, accepted: accepted.then(markServed) })
    try {
      // The socket outlives the call that needs it first. So create it outside of that call's `AsyncLocalStorage`
      // context, which it would keep in memory, and with tracing turned off.
      const socket = await outside(untraced, () => upgrade(url, options, timeoutMs, signal, handOver))
      markServed()
      return socket
    } catch (error) {
      throw hasServed ? asOutage(url, error as ConcordError) : error
    }
  }
  return { url, dial }
}

/**
 * Turns a final error into a retryable one, for a URL at which a node has answered before. Such a URL is known to be
 * right, and a proxy may answer anything, even 404, while its node is away. If the URL now leads to another cluster,
 * the client notices that later, from the first message that the node sends.
 *
 * Two kinds of final error are left unchanged:
 * - `UNAUTHORIZED` and `FORBIDDEN`, with which the node itself has refused the token.
 * - `STOPPED`, which the client already treats as temporary.
 */
function asOutage(endpoint: URL, error: ConcordError): ConcordError {
  const { code, message, retryable, details } = error
  if (retryable || code === 'STOPPED' || code === 'UNAUTHORIZED' || code === 'FORBIDDEN') return error
  const status = details?.['status']
  if (typeof status === 'number') return nodeIsAway(endpoint, status)
  return new ConcordError('CANNOT_CONNECT', message, { retryable: true, details, cause: error })
}

/**
 * Sends the upgrade request. Resolves with the socket once the server has switched to Concord's protocol. Rejects after
 * `timeoutMs`. If the socket is connected by then, the request stays open, and `onOverdue` takes it over.
 */
function upgrade(
  endpoint: URL,
  { token, ca, clock }: HttpDialOptions,
  timeoutMs: number,
  signal: AbortSignal,
  onOverdue: (dial: OverdueDial) => void,
): Promise<Socket> {
  const { promise: accepted, resolve, reject } = Promise.withResolvers<Socket>()
  const isTls = endpoint.protocol === 'https:'
  const url = new URL(CONNECT_PATH, endpoint)
  // Give the node a slightly shorter timeout than the timer below. If the node cannot accept the client in time, the
  // user then sees the error of the node, which says what it is waiting for.
  url.searchParams.set('timeout_ms', String(Math.floor(nodesShareOf(timeoutMs))))
  const request = (isTls ? requestHttps : requestHttp)(url, {
    agent: false,
    // Check the certificate even if `NODE_TLS_REJECT_UNAUTHORIZED=0` is set, because the token must reach only a
    // trusted server.
    rejectUnauthorized: true,
    ...timePerAddress(getDefaultAutoSelectFamilyAttemptTimeout(), timeoutMs),
    headers: {
      connection: 'Upgrade',
      upgrade: CONNECT_PROTOCOL,
      accept: 'application/problem+json',
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
    },
    ...(isTls && ca !== undefined && { ca }),
  })
  request.on('error', (cause) => reject(unreachable(endpoint, cause)))
  request.on('upgrade', ({ headers }, socket, head) => {
    if (headers.upgrade?.toLowerCase() !== CONNECT_PROTOCOL) {
      socket.destroy()
      return reject(noNode(endpoint, 101))
    }
    socket.setNoDelay(true)
    socket.setKeepAlive(true, KEEP_ALIVE_MS)
    // `head` holds bytes that arrived right after the HTTP headers. Put them back for the socket's next reader.
    if (head.length > 0) socket.unshift(head)
    resolve(socket)
  })
  request.on('response', (response) => {
    refusalOf(endpoint, response).then(reject, (cause: Error) => reject(unreachable(endpoint, cause)))
  })
  request.end()
  const onTimeout = (): never => {
    const { socket } = request
    if (socket?.connecting === false) onOverdue({ socket, accepted })
    else request.destroy()
    throw unreachable(endpoint, new Error(`no answer within ${timeoutMs} ms`))
  }
  const abort = (): void => void request.destroy()
  addAbortListener(signal, abort)
  const inTime = withDeadline(clock, timeoutMs, accepted, onTimeout, { keepAlive: true })
  return inTime.finally(() => removeAbortListener(signal, abort))
}

/** Reads a response that is not an upgrade, and returns the error that it stands for. */
async function refusalOf(endpoint: URL, response: IncomingMessage): Promise<ConcordError> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > MAX_ANSWER_BYTES) break
    chunks.push(chunk)
  }
  const problem = problemIn(Buffer.concat(chunks).toString())
  const { statusCode = 0 } = response
  if (problem === undefined || statusCode === 400 || statusCode === 404) return noNode(endpoint, statusCode)
  const { detail, retryable, details } = problem
  // A node answers 426 if the request has reached it without the `Upgrade` header. The error code of that answer,
  // `UPGRADE_REQUIRED`, exists only in the HTTP API, so report `CANNOT_CONNECT` instead.
  const code = statusCode === 426 ? 'CANNOT_CONNECT' : problem['code']
  const message = `${endpoint.origin}: ${String(detail)}`
  return errorOf(
    { code, message, outcome: 'not-applied', retryable: retryable === true, details },
    undefined,
  ) as ConcordError
}

/**
 * Parses a response body as a node's problem document, or returns undefined. Gateways send documents of the same
 * format, so only the prefix of `type` shows that a node has written it.
 */
function problemIn(text: string): Record<string, unknown> | undefined {
  try {
    const problem = Object(JSON.parse(text)) as Record<string, unknown>
    const { type } = problem
    return typeof type === 'string' && type.startsWith(PROBLEM_TYPE) ? problem : undefined
  } catch {
    return undefined
  }
}

function nodeIsAway(endpoint: URL, status: number): ConcordError {
  const text = `${endpoint.origin}: no node answers; the server or proxy there says ${status}`
  return new ConcordError('CANNOT_CONNECT', text, { retryable: true, details: { status } })
}

/** The error for an HTTP answer that is neither a node's upgrade nor a node's refusal of this client. */
function noNode(endpoint: URL, status: number): ConcordError {
  if (status >= 500) return nodeIsAway(endpoint, status)
  const hint = status === 404 ? '; or there is one, and its server or a proxy does not pass Upgrade on' : ''
  const text = `${endpoint.origin}: something listens there, but it is no node with plugins.http (it answered ${status})${hint}`
  return new ConcordError('CANNOT_CONNECT', text, { retryable: false, details: { status } })
}

/** The error for a request that has got no complete HTTP answer. */
function unreachable(endpoint: URL, cause: Error): ConcordError {
  // If the host name has several IP addresses, Node.js tries each of them, and reports one error for each.
  const causes = cause instanceof AggregateError ? (cause.errors as Error[]) : [cause]
  const reasons = causes.map((error) => describeCause(endpoint, error)).join(', ')
  const isRefused = causes.every(({ code }: NodeJS.ErrnoException) => code === 'ECONNREFUSED')
  const advice = isRefused ? '. Is a node with plugins.http running there?' : ''
  return new ConcordError('CANNOT_CONNECT', `${endpoint.origin}: ${reasons}${advice}`, {
    retryable: true,
    cause,
  })
}

/** Returns advice for the common mistakes with TLS, and otherwise the message of Node.js. */
function describeCause({ protocol, host }: URL, cause: NodeJS.ErrnoException): string {
  const { code = '', message } = cause
  if (protocol === 'https:' && (code === 'EPROTO' || code.startsWith('ERR_SSL_'))) {
    return `what listens there does not speak TLS as it should (${code}): was http://${host} meant?`
  }
  if (protocol === 'http:' && code === 'ECONNRESET') {
    return `the connection was ended without an answer: does it speak TLS, and was https://${host} meant?`
  }
  if (UNKNOWN_AUTHORITY.has(code)) {
    return `its certificate is not signed by a trusted authority (${code}): give the certificate of that authority as \`ca\`, PEM text`
  }
  return message
}
