/**
 * Responses to a browser's `EventSource`. It reconnects whenever a stream ends, with the same URL, but stops
 * permanently at any status except 200: after a moment without a leader, the page would receive nothing more. Errors
 * are therefore sent as events. After a temporary error the client reconnects. A permanent error sets an event id, by
 * which the next request is recognized and gets 204, which stops the client.
 */
import { escapeLine } from '../../../engine/helpers/control-characters.ts'
import { derivedStream, type RouteCall } from '../../../engine/plugin.ts'
import { errorOf, type Problem } from '../problem.ts'

export const EVENTS = 'text/event-stream'

/** `Last-Event-ID` of a client that has received a permanent error. No other event of a stream has this id. */
const ENDED = 'ended'

/**
 * Delay in ms after which a client reconnects. It is random, so that the clients do not all return in the same
 * second.
 */
const RETRY_MS = { least: 1000, spread: 4000 } as const
/** After a limit was reached, an early retry would fail again. */
const RETRY_LIMITED_MS = { least: 5000, spread: 10_000 } as const

const retryAfter = ({
  least,
  spread,
}: { readonly least: number; readonly spread: number } = RETRY_MS): string =>
  `retry: ${least + Math.floor(Math.random() * spread)}\n`

/** Whether the client has already received a permanent error. */
export const hasReceivedEnd = ({ headers }: Pick<RouteCall, 'headers'>): boolean =>
  headers['last-event-id'] === ENDED

/** The last event of a stream for an `EventSource`: the error that ended it. */
export function lastEventOf(problem: Problem): string {
  const { code, status } = problem
  const data = `data: ${escapeLine(JSON.stringify(errorOf(problem)))}\n\n`
  if (!isTemporary(status))
    return `event: ${code === 'COMPACTED' ? 'compacted' : 'refused'}\nid: ${ENDED}\n${data}`
  return `${retryAfter(status === 429 ? RETRY_LIMITED_MS : RETRY_MS)}event: bye\n${data}`
}

/** Errors after which a retry may succeed, possibly at another node. */
const isTemporary = (status: number): boolean => status >= 500 || status === 429

/** How the streams of a media type begin, and how they report an error at the end. */
const FORMS: Readonly<
  Record<string, { readonly begin: () => string; readonly end: (problem: Problem) => string }>
> = {
  [EVENTS]: { begin: () => `${retryAfter()}\n`, end: lastEventOf },
  'application/x-ndjson': {
    begin: () => '',
    end: ({ code, message, details }) =>
      `${escapeLine(JSON.stringify({ error: { code, message, details } }))}\n`,
  },
}

/**
 * The stream with its beginning, and with an error of its source as its last record.
 *
 * @param explain returns what the client may learn about an error.
 */
export function withErrorEvents(
  type: string,
  source: AsyncIterable<string | Uint8Array>,
  explain: (error: unknown) => Problem,
): AsyncIterable<string | Uint8Array> {
  const form = FORMS[type]
  if (form === undefined) return source
  return derivedStream(source, async function* (records) {
    const beginning = form.begin()
    if (beginning !== '') yield beginning
    try {
      yield* records
    } catch (error) {
      yield form.end(explain(error))
    }
  })
}
