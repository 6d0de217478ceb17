/** The JSON API as a store: the calls that have a route of the same meaning, made with `fetch`. */
import { ConcordError, type ErrorCode, type ErrorOptions, fromJson, toJson } from '../../../engine/plugin.ts'
import type { Guard, Store } from '../../../runtime/index.ts'

type Fields = Readonly<Record<string, unknown>>
type Failure = ErrorOptions & { readonly code: ErrorCode; readonly message: string }

/** The options of calls that are query parameters. */
const PARAMETERS: Readonly<Record<string, string>> = {
  timeoutMs: 'timeout_ms',
  consistency: 'consistency',
  minRevision: 'min_revision',
  compress: 'compress',
}

export function plainHttpStore(url: string, defaults: Fields): Store {
  /** Fields that are not options of the call become the body of a POST or PUT, and the query of a GET. */
  async function request(method: string, path: string, given: Fields = {}): Promise<Response> {
    const { token, requestId, signal, ...fields } = { ...defaults, ...given } as Fields
    const query = new URLSearchParams()
    const body: Record<string, unknown> = {}
    for (const [name, value] of Object.entries(fields)) {
      if (value === undefined) continue
      if (name === 'guard' && path !== 'delete-where' && path !== 'revert') {
        const { key, createRevision } = value as Guard
        if (method === 'PUT' || path === 'txn' || path === 'kv/bulk')
          query.set(name, `${createRevision}:${key}`)
      } else if (name in PARAMETERS || (name === 'key' && path !== 'revert') || method === 'GET')
        query.set(PARAMETERS[name] ?? name, typeof value === 'string' ? value : JSON.stringify(value))
      else body[name] = toJson(value)
    }
    const response = await fetch(`${url}/api/v1/${path}?${query.toString()}`, {
      method,
      signal: (signal as AbortSignal | undefined) ?? null,
      headers: {
        // An idle connection could be closed by the node just when it is used again.
        connection: 'close',
        authorization: `Bearer ${token as string}`,
        ...(requestId !== undefined && { 'idempotency-key': requestId as string }),
        ...(method !== 'GET' && { 'content-type': 'application/json' }),
      },
      ...(method !== 'GET' && { body: JSON.stringify(body) }),
    })
    if (!response.ok) throw errorOf(((await response.json()) as { error: Failure }).error)
    return response
  }

  async function data<T = Fields>(method: string, path: string, given?: Fields): Promise<T> {
    return fromJson(((await (await request(method, path, given)).json()) as Fields)['data']) as T
  }

  async function* lines(path: string, given?: Fields): AsyncGenerator<unknown> {
    const { body } = await request('POST', path, given)
    let line = ''
    for await (const text of body!.pipeThrough(new TextDecoderStream())) {
      const [first, ...others] = text.split('\n')
      line += first
      for (const next of others) {
        const record = fromJson(JSON.parse(line)) as { readonly error?: Failure }
        if (record.error !== undefined) throw errorOf(record.error)
        yield record
        line = next
      }
    }
  }

  const store = {
    with: (more: Fields) => plainHttpStore(url, { ...defaults, ...more }),
    put: (key: string, value: unknown, options?: Fields) => data('PUT', 'kv', { key, value, ...options }),
    putMany: (operations: unknown, options?: Fields) => data('POST', 'kv/bulk', { operations, ...options }),
    get: async (key: string, options?: Fields) => (await data('GET', 'kv', { key, ...options }))['value'],
    getMany: async (keys: readonly string[], options?: Fields) => {
      const found = await data<Record<string, Fields>>('POST', 'kv/bulk/get', { keys, ...options })
      return keys.map((key) => found[key]!['value'])
    },
    txn: (txn: Fields, options?: Fields) => data('POST', 'txn', { ...txn, ...options }),
    async *entries(options?: Fields) {
      let cursor: string | null | undefined
      while (cursor !== null) {
        const response = await request('GET', 'kv', { ...options, cursor })
        const list = (await response.json()) as { data: Fields; page: { next_cursor: string | null } }
        for (const [key, value] of Object.entries(list.data)) yield { key, value: fromJson(value) }
        cursor = list.page.next_cursor
      }
    },
    query: (input?: Fields) => lines('query', input),
    queryPage: (input?: Fields) => data('POST', 'query-page', input),
    count: (input?: Fields) => data('POST', 'count', input),
    deleteWhere: (input?: Fields) => data('POST', 'delete-where', input),
    history: (input?: Fields) => data('GET', 'history', input),
    revert: (input?: Fields) => data('POST', 'revert', input),
    compactHistory: (input?: Fields) => data('POST', 'compact-history', input),
    watch: (input?: Fields) => lines('watch', input),
  }
  return store as unknown as Store
}

const errorOf = ({ code, message, ...options }: Failure): ConcordError =>
  new ConcordError(code, message, options)
