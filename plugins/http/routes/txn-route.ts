/**
 * The route `POST /txn`, with which an HTTP client changes several keys atomically, on condition that certain keys are
 * still as the client last saw them.
 *
 * Each key has a revision, which is the value of the store's change counter at the key's last change, or 0 if the key
 * is absent. The request's `compare` lists keys with their expected revisions. If all of them match, the store applies
 * the operations in `success`, and otherwise those in `failure`. The comparison and the operations are one atomic step.
 * For example, comparing `user/7` with revision 0 and putting it in `success` creates that key only if it is absent.
 *
 * `store.txn` does the work. This file converts the request and the result from and to JSON, and declares the schemas.
 * The body has been validated against its schema before `transact` runs.
 */
import {
  answer,
  fromJson,
  type Route,
  type RouteCall,
  type TxnOperation,
  type TxnRequest,
  type TxnResult,
  toJson,
} from '../../../engine/plugin.ts'
import { anyJson, idempotencyKey, key, object, revision, ttl, ttlOrNone, writing } from './schemas.ts'
import { writeOptionsOf } from './write-options.ts'

interface Body {
  readonly compare?: TxnRequest['compare']
  readonly success: readonly Record<string, unknown>[]
  readonly failure?: readonly Record<string, unknown>[]
}

async function transact(call: RouteCall): Promise<unknown> {
  const { compare = [], success, failure = [] } = call.body as Body
  const request = { compare, success: success.map(operationOf), failure: failure.map(operationOf) }
  // `writeOptionsOf` turns the header `Idempotency-Key` and the query parameter `guard` (a further condition for the
  // write) into options. `call.memory.options` counts the values that are read against the node's memory budget.
  const result = await call.store.txn(request, { ...writeOptionsOf(call), ...call.memory.options })
  return answer({ headers: { 'concord-revision': String(result.revision) }, json: resultText(result) })
}

/**
 * Yields the result as JSON text, with one part for each operation, because the values that were read may be large. For
 * example: `{"succeeded":false,"revision":8,"results":[{"entry":null}]}`. A `get` of an absent key gives `null`.
 */
function* resultText({ succeeded, revision: at, results }: TxnResult): Generator<string> {
  let before = `{"succeeded":${succeeded},"revision":${at},"results":[`
  for (const result of results) {
    yield before + JSON.stringify(toJson('entry' in result ? { entry: result.entry ?? null } : result))
    before = ','
  }
  // Without results, the loop has not run, so `before` still holds the beginning of the text.
  yield results.length === 0 ? `${before}]}` : ']}'
}

/**
 * Converts an operation from the request to the form that the store takes. JSON lacks types such as dates and bigints,
 * so the client writes them in forms such as `{"$bigint": "12"}`. `fromJson` converts these forms in the `value` of a
 * put, and in the `by` of an increment.
 */
function operationOf(json: Record<string, unknown>): TxnOperation {
  const operation = { ...json }
  if ('value' in json) operation['value'] = fromJson(json['value'])
  if ('by' in json) operation['by'] = fromJson(json['by'])
  return operation as unknown as TxnOperation
}

/** Returns the schema of one kind of operation. It has the fields `op` and `key`, and the fields in `more`. */
const op = (name: string, more: Record<string, unknown>, required: readonly string[] = []) =>
  object({ op: { const: name }, key, ...more }, ['op', 'key', ...required])

const operation = {
  oneOf: [
    op('get', {}),
    op('put', { value: anyJson, ttl: ttlOrNone }, ['value']),
    op('delete', {}),
    op('touch', { ttl }, ['ttl']),
    op('increment', {
      by: { ...anyJson, description: 'A number, or {"$bigint": "…"}. Default 1.' },
      ttl: ttlOrNone,
    }),
  ],
}

export const txnRoute: Route = {
  method: 'POST',
  path: '/txn',
  tag: 'Transactions',
  permission: 'store',
  summary: 'Compare and change many keys at once',
  description:
    'If all conditions in `compare` hold, the operations in `success` are applied. Otherwise the operations in `failure` are applied. Either way, they form one atomic change. A revision of 0 means that the key is absent.',
  query: writing(),
  headers: idempotencyKey,
  body: object(
    {
      compare: { type: 'array', items: object({ key, revision }, ['key', 'revision']) },
      success: { type: 'array', items: operation },
      failure: { type: 'array', items: operation },
    },
    ['success'],
  ),
  responses: {
    200: {
      description: 'Which operations were applied, and their results.',
      schema: object(
        { succeeded: { type: 'boolean' }, revision, results: { type: 'array', items: { type: 'object' } } },
        ['succeeded', 'revision', 'results'],
      ),
    },
  },
  examples: [
    {
      summary: 'Create a key and increment a counter, if the key is absent',
      body: {
        compare: [{ key: 'user/7', revision: 0 }],
        success: [
          { op: 'put', key: 'user/7', value: { name: 'Ada' } },
          { op: 'increment', key: 'users' },
        ],
        failure: [{ op: 'get', key: 'user/7' }],
      },
    },
  ],
  handle: transact,
}
