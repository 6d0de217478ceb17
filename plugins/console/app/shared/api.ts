/** The client of the HTTP API (docs/http.md). */
import { session, signIn, signOut } from './session.ts'

/** Relative to the script, because a proxy or an application may serve the node below any path. */
const BASE = new URL('../api/v1/', import.meta.url)
const TIMEOUT_MS = 15_000

interface ErrorBody {
  readonly code: string
  readonly message: string
  readonly outcome?: 'not-applied' | 'unknown'
  readonly retryable?: boolean
  readonly details?: Readonly<Record<string, unknown>>
}

/** Has a code of the API, `DISCONNECTED` without a response from a node, or `PROXY` if a proxy has refused. */
export class ApiError extends Error {
  readonly code: string
  readonly outcome: ErrorBody['outcome']
  readonly details: NonNullable<ErrorBody['details']>
  /** Whether the same request may succeed later. */
  readonly isTransient: boolean

  constructor({ code, message, outcome, retryable, details = {} }: ErrorBody, status = 0) {
    super(message)
    this.code = code
    this.outcome = outcome
    this.details = details
    this.isTransient = retryable === true || [429, 503, 504].includes(status)
  }
}

export const hasCode = (error: unknown, code: string): error is ApiError =>
  error instanceof ApiError && error.code === code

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

function disconnected(method: Method): ApiError {
  const outcome = method === 'GET' ? 'not-applied' : 'unknown'
  return new ApiError({
    code: 'DISCONNECTED',
    message: 'The node does not respond.',
    outcome,
    retryable: true,
  })
}

/** The last rotation of the user's own token. `isDone` resolves with true if the session has the new secret. */
let replacement: { readonly old: string | undefined; readonly isDone: Promise<boolean> } | undefined

/**
 * Sends a request that gives the user's token a new secret, and signs in with that. Other requests with the old secret
 * may be refused before the response arrives: they wait for it and are sent again, instead of signing the user out.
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

const isReplaced = async (token: string | undefined): Promise<boolean> =>
  replacement !== undefined && replacement.old === token && replacement.isDone

/**
 * Resolves with a successful response. If the node refuses the token, the user is signed out.
 *
 * @param path below `/api/v1/`, such as `cluster/members`.
 */
export async function request(method: Method, path: string, options: RequestOptions = {}): Promise<Response> {
  const { query = {}, body, json = JSON.stringify(body), signal, timeoutMs = TIMEOUT_MS } = options
  const { token } = session.value
  const url = new URL(path, BASE)
  url.search = queryOf(query)
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(), timeoutMs)
  const response = await fetch(url, {
    method,
    headers: {
      // `Authorization` stays free for a proxy that asks for a password.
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
  const found = (await response.json().catch(() => null)) as { readonly error?: ErrorBody } | null
  if (found?.error?.code === 'UNAUTHORIZED' && options.isReplacement !== true && (await isReplaced(token)))
    return request(method, path, options)
  if (typeof found?.error?.code === 'string') throw refused(new ApiError(found.error, status), token)
  if (status >= 500) throw disconnected(method)
  throw new ApiError(
    { code: 'PROXY', message: `A proxy has responded with ${status} ${statusText}.` },
    status,
  )
}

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

/** Reads a response that consists of lines of JSON. Throws the error that its last line reports. */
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
