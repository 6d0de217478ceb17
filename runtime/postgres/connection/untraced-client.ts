/**
 * A client of `pg` that the application's instrumentation does not see. Concord's statements belong to no request: most
 * are polls, and the others serve many calls at once. Each would be a trace of its own, and a sample of the
 * application's database latency.
 *
 * Instrumentations replace `connect` and `query` on the prototype of `pg.Client`. A context that suppresses tracing is not
 * enough: OpenTelemetry's still records its metrics, and the others do not know that context. So this client calls what
 * those two methods call. These are internals of `pg`: with a version that lacks them, it uses the public methods.
 */
import type pg from 'pg'
import { untraced } from '../../../engine/helpers/untraced.ts'
import { outside } from '../../system/system-ports.ts'

type Callback = (error: Error | null | undefined, result: pg.QueryResult) => void

interface Internals {
  readonly _connect?: (callback: (error?: Error | null) => void) => void
  readonly _pulseQueryQueue?: () => void
  readonly _queryQueue?: unknown[]
  /** The name of `_queryQueue` before `pg` renamed it. */
  readonly queryQueue?: unknown[]
  readonly _queryable?: boolean
  readonly _ending?: boolean
  readonly _types?: pg.CustomTypesConfig
}

/** The socket outlives the call that needs it, so it must not keep the context of that call. */
export const connectUntraced = (client: pg.Client): Promise<unknown> =>
  outside(() => untraced(() => connect(client)))

function connect(client: pg.Client): Promise<unknown> {
  const { _connect: start } = client as Internals
  if (start === undefined) return client.connect()
  return new Promise<void>((resolve, reject) =>
    start.call(client, (error) => (error ? reject(error) : resolve())),
  )
}

/** Like `client.query(config)`. */
export function queryUntraced(client: pg.Client, config: pg.QueryConfig): Promise<pg.QueryResult> {
  const internals = client as Internals
  const { _pulseQueryQueue: sendNext, _queryable: isUsable, _ending: isEnding, _types: types } = internals
  const queue = internals['_queryQueue'] ?? internals.queryQueue
  const { Query } = client.constructor as { Query?: new (config: object) => unknown }
  if (!sendNext || !queue || !Query || !types || isUsable === undefined)
    return untraced(() => client.query(config))
  return new Promise((resolve, reject) => {
    if (!isUsable || isEnding === true) throw new Error('the connection has ended')
    const callback: Callback = (error, result) => (error ? reject(error) : resolve(result))
    queue.push(new Query({ ...config, types, callback }))
    sendNext.call(client)
  })
}
