/**
 * The ways to watch a node from another process: each yields batches until it breaks, or throws the reason
 * for its end.
 */
import { connectToDirectory, connectTo } from '../../../../runtime/connect.ts'
import { ConcordError, type ErrorCode } from '../../../../core/errors.ts'
import { builtins } from '../../../../plugins/index.ts'
import type { WatchBatch, WatchOptions } from '../../../../plugins/event-stream/index.ts'
import type { Target } from '../clients.ts'

export interface Watched extends Target {
  /** The URL of its HTTP API. */
  readonly url: string
}

type WatchTransport = (
  target: Watched,
  options: WatchOptions,
  signal: AbortSignal,
  all: readonly Watched[],
) => AsyncIterable<WatchBatch>

const TIMEOUT = { timeoutMs: 2000 }

export const WATCH_TRANSPORTS: Readonly<Record<string, WatchTransport>> = {
  /** Over the socket of the node: the client resumes by itself when the connection breaks. */
  socket: async function* ({ dir }, options, signal) {
    const remote = await connectToDirectory(dir, TIMEOUT)
    try {
      yield* remote.watch({ ...options, signal })
    } finally {
      await remote.close()
    }
  },
  /** With the URLs of all nodes: the client also switches to another node. */
  urls: async function* (target, options, signal, all) {
    const others = all.filter((one) => one !== target)
    const urls = [target, ...others].map(({ url }) => url)
    const remote = await connectTo(urls, TIMEOUT, { builtins })
    try {
      yield* remote.watch({ ...options, signal })
    } finally {
      await remote.close()
    }
  },
  lines: async function* ({ url }, options, signal) {
    const response = await fetch(`${url}/api/v1/watch`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(options),
      signal,
    })
    for await (const line of piecesOf(response, '\n')) {
      const record = JSON.parse(line) as WatchBatch & Partial<Refusal>
      if (record.error !== undefined) throw errorOf(record.error)
      yield record
    }
  },
  events: async function* ({ url }, { after, selections, types, ...options }, signal) {
    const query = new URLSearchParams()
    for (const [name, value] of Object.entries(options))
      if (value !== undefined) query.set(name, `${value as string | number | boolean}`)
    if (types !== undefined) query.set('types', types.join(','))
    if (selections !== undefined) query.set('selections', JSON.stringify(selections))
    const response = await fetch(`${url}/api/v1/watch?${query.toString()}`, {
      headers: {
        accept: 'text/event-stream',
        ...(after !== undefined && { 'last-event-id': String(after) }),
      },
      signal,
    })
    for await (const event of piecesOf(response, '\n\n')) {
      const fields = new Map(event.split('\n').map((line) => line.split(/: (.*)/s) as [string, string]))
      const data = fields.get('data')
      if (data === undefined) continue
      const record = JSON.parse(data) as WatchBatch & Refusal['error']
      const name = fields.get('event') ?? 'message'
      if (name === 'message') yield record
      else if (name === 'heartbeat') yield { ...record, changes: [] }
      else throw errorOf(record)
    }
  },
}

interface Refusal {
  readonly error: { readonly code: ErrorCode; readonly message: string }
}

const errorOf = ({ code, message }: Refusal['error']): ConcordError => new ConcordError(code, message)

/** Reads only as much of the response as is requested. */
async function* piecesOf(response: Response, separator: string): AsyncGenerator<string> {
  if (!response.ok) throw errorOf(((await response.json()) as Refusal).error)
  let rest = ''
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    const pieces = (rest + chunk).split(separator)
    rest = pieces.pop()!
    yield* pieces
  }
}
