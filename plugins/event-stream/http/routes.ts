/** The HTTP routes of a watch: `GET` and `POST /api/v1/watch`, and the tickets with which a page opens one. */
import { type JsonSchema, operationRoute, type Route } from '../../../core/plugin.ts'
import { watch } from '../watch.ts'
import { answerWatch, EVENTS, LINES, type WatchOwner } from './answers.ts'
import { inQuery, wait } from './input.ts'

export function watchRoutes(owner: WatchOwner): readonly Route[] {
  // The schemas are derived from the declaration of the operation.
  const derived = operationRoute('event-stream', 'watch', watch)
  const { body, ...route } = { ...derived, ...shared }
  const { properties: inBody } = body as { readonly properties: object }
  const { properties: callOptions } = derived.query as { readonly properties: object }
  const query = { ...inQuery(body!), wait, ...callOptions }
  return [
    {
      ...route,
      body: { ...body, properties: { ...inBody, wait } },
      handle: (call) => answerWatch(owner, 'body', call),
    },
    {
      ...route,
      method: 'GET',
      query: { type: 'object', additionalProperties: false, properties: query },
      examples: [{ summary: 'The next changes below a prefix', query: { prefix: 'app/', wait: '50ms' } }],
      handle: (call) => answerWatch(owner, 'query', call),
    },
    ticketRoute(owner),
  ]
}

const polledSchema: JsonSchema = {
  type: 'object',
  description: 'The response to a long poll.',
  properties: {
    batches: {
      type: 'array',
      items: { type: 'object' },
      description: 'The batches, in the same format as the lines of the stream.',
    },
    revision: { type: 'integer', minimum: 0, description: 'Pass this as `after` in the next call.' },
    mark: { type: 'string', description: 'With `marks`: pass this as `afterMark` in the next call.' },
  },
  required: ['batches', 'revision'],
}

const shared: Pick<Route, 'description' | 'responses'> = {
  description: [
    'With `Accept: text/event-stream`, the response is a stream of events for an `EventSource`; otherwise, it is a stream of JSON lines, one for each batch. With `wait`, it is a single JSON response in the usual envelope.',
    'An unnamed event is a batch, and its `id` is the revision from which to resume. Named events: `heartbeat`; `bye`, after which the client should reconnect; `compacted` and `refused`, with an error that reconnecting does not fix: the next request gets status 204.',
  ].join('\n\n'),
  responses: {
    200: {
      description: 'Changes, in order, as they are committed.',
      schema: polledSchema,
      streams: [EVENTS, LINES],
    },
    409: { description: 'The store has never had the revision from which to watch, or has another history.' },
    410: {
      description: 'The changes after that revision are no longer kept: watch with `snapshot`.',
    },
  },
}

const ticketRoute = ({ tickets }: WatchOwner): Route => ({
  method: 'POST',
  path: '/watch/tickets',
  tag: 'Event stream',
  permission: 'token',
  summary: 'Create a ticket with which a browser opens a watch',
  description:
    'For `GET /api/v1/watch?ticket=…`: an `EventSource` cannot send a token. The ticket must open its first stream within 30 s, and can then reopen that stream within three days of its last use, while the token is valid.',
  responses: {
    200: {
      description: 'The ticket. `expiresIn`: seconds within which it must open its first stream.',
      schema: {
        type: 'object',
        properties: { ticket: { type: 'string' }, expiresIn: { type: 'number' } },
        required: ['ticket', 'expiresIn'],
      },
    },
  },
  examples: [{ summary: 'A ticket for the token of the request' }],
  handle: ({ token }) => tickets.issue(token),
})
