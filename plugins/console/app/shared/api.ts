/**
 * Sends the requests of the console's web page to the HTTP API (docs/http.md) of the node, the Concord server that
 * served the page.
 *
 * `request` does the common work. It adds the user's access token, applies a timeout, and turns failures into an
 * `ApiError`. If the node does not accept the token, `request` also signs the user out. Three functions build on it:
 * `call` returns the field `data` of a JSON response, `envelope` returns the whole JSON body, and `lines` reads a
 * stream of JSON lines.
 *
 * A proxy may stand between the page and the node. An error response that lacks the API's JSON form is taken to come
 * from that proxy.
 */
import { session, signIn, signOut, watchForOtherUser } from './session.ts'

/**
 * The API's URL. It is relative to this script, because a proxy or an application may serve the node below any path.
 */
const BASE = new URL('../api/v1/', import.meta.url)
const TIMEOUT_MS = 15_000

/** The field `error` of the API's error responses. */
interface ErrorBody {
  readonly code: string
  readonly message: string
  /** Whether the failed request has certainly changed nothing (`not-applied`), or may have taken effect (`unknown`). */
  readonly outcome?: 'not-applied' | 'unknown'
  readonly retryable?: boolean
  readonly details?: Readonly<Record<string, unknown>>
}

/**
 * The first sentence of the node's `NO_LEADER` gives its role and term in the Raft protocol, and the voters' internal
 * ids. The page says it in plain words instead, and its frame names the members that are missing.
 */
const RAFT_STATE = /^no leader .*? in term \d+, .*?(?=\. |$)/
const NO_LEADER =
  'The cluster has no leader. A majority of its voters must be running, and must reach each other'

/**
 * A failed request. Its `code` is one of the API's error codes, or one of two that this file adds. `DISCONNECTED` means
 * that no response came from a node. `PROXY` means that a proxy has refused the request.
 */
export class ApiError extends Error {
  readonly code: string
  readonly outcome: ErrorBody['outcome']
  readonly details: NonNullable<ErrorBody['details']>
  /** Whether the same request may succeed later. */
  readonly isTransient: boolean

  constructor({ code, message, outcome, retryable, details = {} }: ErrorBody, status = 0) {
    super(code === 'NO_LEADER' ? message.replace(RAFT_STATE, NO_LEADER) : message)
    this.code = code
    this.outcome = outcome
    this.details = details
    this.isTransient = retryable === true || [429, 503, 504].includes(status)
  }
}

export const hasCode = (error: unknown, code: string): error is ApiError =>
  error instanceof ApiError && error.code === code

export const mayBeApplied = (error: unknown): boolean =>
  error instanceof ApiError && error.outcome === 'unknown'

export type Params = Readonly<Record<string, string | number | boolean | undefined>>

export interface RequestOptions {
  /** Undefined values are left out. */
  readonly query?: Params
  /** Sent as JSON. */
  readonly body?: unknown
  /** JSON text, sent unchanged instead of `body`. */
  readonly json?: string
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal | undefined
  /** Maximum time until the response begins. Default 15 s. */
  readonly timeoutMs?: number
  /** Set by `replaceOwnToken` for its own request, which must not wait for itself. */
  readonly isReplacement?: boolean
}

type Method = 'GET' | 'PUT' | 'POST' | 'DELETE'

export const queryOf = (params: Params): string =>
  Object.entries(params)
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`))
    .join('&')

/** Builds the error for a missing response. Any request but a `GET` may have changed something nonetheless. */
function disconnected(method: Method): ApiError {
  const outcome = method === 'GET' ? 'not-applied' : 'unknown'
  return new ApiError({
    code: 'DISCONNECTED',
    message: 'The node does not respond.',
    outcome,
    retryable: true,
  })
}

/**
 * The latest call of `replaceOwnToken`.
 *
 * - `old` is the token's secret before that call.
 * - `isDone` resolves with true once the user is signed in with the new secret. It resolves with false if the request
 *   failed, or if the page stopped using `old` meanwhile.
 */
let replacement: { readonly old: string | undefined; readonly isDone: Promise<boolean> } | undefined

/**
 * Sends a request that gives the user's own token a new secret, and signs in with the new secret. (The secret is the
 * string that each request sends, and is called `token` in the code.)
 *
 * The node may begin to refuse the old secret before the new one has reached the page. A request that is refused in
 * that gap would normally sign the user out. Instead, it waits for the new secret and is then sent again.
 */
export function replaceOwnToken<T extends { readonly token: string }>(
  path: string,
  body: object,
): Promise<T> {
  const old = session.value.token
  const result = call<T>('POST', path, { body, isReplacement: true })
  const adopt = ({ token }: T): boolean => {
    if (session.value.token !== old) return false
    signIn(token)
    return true
  }
  replacement = { old, isDone: result.then(adopt, () => false) }
  return result
}

/** Whether the user has a new secret in place of `token`. Waits for a replacement that is still in progress. */
const isReplaced = async (token: string | undefined): Promise<boolean> =>
  replacement !== undefined && replacement.old === token && replacement.isDone

/**
 * Sends a request, and resolves with the response if its status is 2xx. Otherwise it rejects with an `ApiError`. If the
 * node refuses the token, the user is signed out.
 *
 * If another user has signed in meanwhile, the promise never settles. The action that waits for it would otherwise show
 * its result to that user, or continue with that user's token.
 *
 * @param path below `/api/v1/`, such as `cluster/members`.
 */
export function request(method: Method, path: string, options: RequestOptions = {}): Promise<Response> {
  const hasOtherUser = watchForOtherUser()
  return send(method, path, options).finally(() => (hasOtherUser() ? new Promise(() => {}) : undefined))
}

async function send(method: Method, path: string, options: RequestOptions): Promise<Response> {
  const { query = {}, body, json = JSON.stringify(body), signal, timeoutMs = TIMEOUT_MS } = options
  const { token } = session.value
  const url = new URL(path, BASE)
  url.search = queryOf(query)
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(), timeoutMs)
  const response = await fetch(url, {
    method,
    headers: {
      // Send the token in `x-api-key`, so that `Authorization` stays free for a proxy that asks for a password.
      ...(token !== undefined && { 'x-api-key': token }),
      ...(json !== undefined && { 'content-type': 'application/json' }),
      ...options.headers,
    },
    body: json,
    cache: 'no-store',
    redirect: 'error',
    signal: AbortSignal.any(signal === undefined ? [timeout.signal] : [timeout.signal, signal]),
  })
    .catch(() => Promise.reject(disconnected(method)))
    .finally(() => clearTimeout(timer))
  if (response.ok) return response
  const { status, statusText } = response
  const errorJson = (await response.json().catch(() => null)) as { readonly error?: ErrorBody } | null
  if (
    errorJson?.error?.code === 'UNAUTHORIZED' &&
    options.isReplacement !== true &&
    (await isReplaced(token))
  )
    return request(method, path, options)
  if (typeof errorJson?.error?.code === 'string') throw refused(new ApiError(errorJson.error, status), token)
  // The body is not an error of the API, so a proxy has answered. Treat its 5xx as a node that cannot be reached.
  if (status >= 500) throw disconnected(method)
  throw new ApiError(
    { code: 'PROXY', message: `A proxy has responded with ${status} ${statusText}.` },
    status,
  )
}

/**
 * Returns the error, after signing the user out if the error says that `token` was not accepted. A late refusal of a
 * token that the page no longer uses signs nobody out.
 */
function refused(error: ApiError, token: string | undefined): ApiError {
  const isCurrent = token === session.value.token && session.value.isSignedOut !== true
  if (error.code === 'UNAUTHORIZED' && isCurrent) signOut(token === undefined ? undefined : error.message)
  return error
}

/** Resolves with the whole JSON body of the response. */
export async function envelope<T>(method: Method, path: string, options?: RequestOptions): Promise<T> {
  const response = await request(method, path, options)
  return response.json().catch(() => Promise.reject(disconnected(method))) as Promise<T>
}

/** Resolves with `data` of the response. */
export const call = async <T>(method: Method, path: string, options?: RequestOptions): Promise<T> =>
  (await envelope<{ readonly data: T }>(method, path, options)).data

/**
 * Sends a request whose response has one JSON record per line, and yields the records as they arrive.
 *
 * If the stream fails halfway, the node has already sent the HTTP status. So it reports the failure in a last line that
 * has only the field `error`, and this function throws that error.
 */
export async function* lines<T>(method: Method, path: string, options?: RequestOptions): AsyncGenerator<T> {
  const { token } = session.value
  const reader = (await request(method, path, options)).body!.pipeThrough(new TextDecoderStream()).getReader()
  let unfinished = ''
  try {
    for (;;) {
      const { value: text } = await reader.read().catch(() => Promise.reject(disconnected('GET')))
      if (text === undefined) return
      const parts = text.split('\n')
      parts[0] = unfinished + parts[0]!
      unfinished = parts.pop()!
      for (const line of parts) {
        const record = JSON.parse(line) as { readonly error?: ErrorBody }
        const isEnd = typeof record.error?.code === 'string' && Object.keys(record).length === 1
        if (isEnd) throw refused(new ApiError(record.error), token)
        yield record as T
      }
    }
  } finally {
    reader.cancel().catch(() => undefined)
  }
}
