/** Connects to a node's own protocol over its HTTP port, by an upgrade request. */
import { type IncomingMessage, request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import type { Socket } from 'node:net'
import { ConcordError } from '../../core/errors.ts'
import type { Clock } from '../../engine/ports.ts'
import { nodesShareOf } from './request.ts'
import { CONNECT_PATH, CONNECT_PROTOCOL } from '../../engine/plugin-host/routes/routes.ts'
import { KEEP_ALIVE_MS } from '../protocol/frames.ts'
import { errorOf } from '../protocol/messages.ts'
import { outside } from '../system/system-ports.ts'
import { untraced } from '../../engine/helpers/untraced.ts'
import type { Endpoint } from './dialer.ts'

const UNKNOWN_AUTHORITY: ReadonlySet<string> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
])
/** Most bytes that are read of a refusal. */
const MAX_ANSWER_BYTES = 64 * 1024
/** The beginning of `type` in the problem documents of a node. */
const PROBLEM_TYPE = 'urn:concord-kv:problem:'

export interface HttpDialOptions {
  readonly token?: string | undefined
  /** PEM text: the certificate authorities to trust. */
  readonly ca?: string | undefined
  readonly clock: Clock
}

export function httpEndpoint(url: URL, options: HttpDialOptions): Endpoint {
  let hasServed = false
  const dial = async (timeoutMs: number, signal: AbortSignal): Promise<Socket> => {
    try {
      const socket = await outside(untraced, () => upgrade(url, options, timeoutMs, signal))
      hasServed = true
      return socket
    } catch (error) {
      throw hasServed ? asOutage(url, error as ConcordError) : error
    }
  }
  return { url, dial }
}

/**
 * Makes a refusal temporary, for an address at which a node has answered before: a proxy may answer anything while its node
 * is away. Only the node's refusal of the token stays final. Another cluster is recognized later, by its hello.
 */
function asOutage(endpoint: URL, error: ConcordError): ConcordError {
  const { code, message, retryable, details } = error
  if (retryable || code === 'STOPPED' || code === 'UNAUTHORIZED' || code === 'FORBIDDEN') return error
  const status = details?.['status']
  if (typeof status === 'number') return nodeIsAway(endpoint, status)
  return new ConcordError('CANNOT_CONNECT', message, { retryable: true, details, cause: error })
}

function upgrade(
  endpoint: URL,
  { token, ca, clock }: HttpDialOptions,
  timeoutMs: number,
  signal: AbortSignal,
): Promise<Socket> {
  const { promise, resolve, reject } = Promise.withResolvers<Socket>()
  const isTls = endpoint.protocol === 'https:'
  const url = new URL(CONNECT_PATH, endpoint)
  // So that the node reports what it waits for before this request times out.
  url.searchParams.set('timeout_ms', String(Math.floor(nodesShareOf(timeoutMs))))
  const request = (isTls ? requestHttps : requestHttp)(url, {
    agent: false,
    // `NODE_TLS_REJECT_UNAUTHORIZED=0` changes the default, and the token must reach only a trusted server.
    rejectUnauthorized: true,
    signal,
    headers: {
      connection: 'Upgrade',
      upgrade: CONNECT_PROTOCOL,
      accept: 'application/problem+json',
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
    },
    ...(isTls && ca !== undefined && { ca }),
  })
  const timer = clock.after(timeoutMs, () => request.destroy(new Error(`no answer within ${timeoutMs} ms`)), {
    keepAlive: true,
  })
  request.on('error', (cause) => reject(unreachable(endpoint, cause)))
  request.on('upgrade', ({ headers }, socket, head) => {
    clock.cancel(timer)
    if (headers.upgrade?.toLowerCase() !== CONNECT_PROTOCOL) {
      socket.destroy()
      return reject(noNode(endpoint, 101))
    }
    socket.setNoDelay(true)
    socket.setKeepAlive(true, KEEP_ALIVE_MS)
    if (head.length > 0) socket.unshift(head)
    resolve(socket)
  })
  request.on('response', (response) => {
    refusalOf(endpoint, response).then(reject, (cause: Error) => reject(unreachable(endpoint, cause)))
  })
  request.on('close', () => clock.cancel(timer))
  request.end()
  return promise
}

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
  // 426 is a status of HTTP, not an error of Concord: to a client this is not a node yet.
  const code = statusCode === 426 ? 'CANNOT_CONNECT' : problem['code']
  const message = `${endpoint.origin}: ${String(detail)}`
  return errorOf(
    { code, message, outcome: 'not-applied', retryable: retryable === true, details },
    undefined,
  ) as ConcordError
}

/** The problem document of a node. Gateways send documents of the same format, but with types of their own. */
function problemIn(text: string): Record<string, unknown> | undefined {
  try {
    const found = Object(JSON.parse(text)) as Record<string, unknown>
    const { type } = found
    return typeof type === 'string' && type.startsWith(PROBLEM_TYPE) ? found : undefined
  } catch {
    return undefined
  }
}

function nodeIsAway(endpoint: URL, status: number): ConcordError {
  const text = `${endpoint.origin}: no node answers; the server or proxy there says ${status}`
  return new ConcordError('CANNOT_CONNECT', text, { retryable: true, details: { status } })
}

function noNode(endpoint: URL, status: number): ConcordError {
  if (status >= 500) return nodeIsAway(endpoint, status)
  const why = status === 404 ? '; or there is one, and its server or a proxy does not pass Upgrade on' : ''
  const text = `${endpoint.origin}: something listens there, but it is no node with plugins.http (it answered ${status})${why}`
  return new ConcordError('CANNOT_CONNECT', text, { retryable: false, details: { status } })
}

function unreachable(endpoint: URL, cause: Error): ConcordError {
  // A name with several addresses has an error for each.
  const causes = cause instanceof AggregateError ? (cause.errors as Error[]) : [cause]
  const why = causes.map((each) => describeCause(endpoint, each)).join(', ')
  const isRefused = causes.every(({ code }: NodeJS.ErrnoException) => code === 'ECONNREFUSED')
  const advice = isRefused ? '. Is a node with plugins.http running there?' : ''
  return new ConcordError('CANNOT_CONNECT', `${endpoint.origin}: ${why}${advice}`, { retryable: true, cause })
}

/** The message of Node.js; for TLS errors, a text that says what to do. */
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
