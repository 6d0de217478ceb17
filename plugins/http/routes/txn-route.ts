/** `POST /txn`: compares revisions, and then applies one of two lists of operations as one change of the store. */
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
  const result = await call.store.txn(request, { ...writeOptionsOf(call), ...call.memory.options })
  return answer({ headers: { 'concord-revision': String(result.revision) }, json: resultText(result) })
}

/** In parts, because the entries that were read may be large. */
function* resultText({ succeeded, revision: at, results }: TxnResult): Generator<string> {
  let before = `{"succeeded":${succeeded},"revision":${at},"results":[`
  for (const one of results) {
    yield before + JSON.stringify(toJson('entry' in one ? { entry: one.entry ?? null } : one))
    before = ','
  }
  yield results.length === 0 ? `${before}]}` : ']}'
}

/** Values of the store have their tagged JSON forms. */
function operationOf(given: Record<string, unknown>): TxnOperation {
  const operation = { ...given }
  if ('value' in given) operation['value'] = fromJson(given['value'])
  if ('by' in given) operation['by'] = fromJson(given['by'])
  return operation as unknown as TxnOperation
}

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
