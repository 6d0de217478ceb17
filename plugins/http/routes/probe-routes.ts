/**
 * The health probes, by which a load balancer or an orchestrator such as Kubernetes decides whether to send requests to
 * this node, or to restart it. They need no token. A probe responds with 200 for yes, and 503 for no.
 *
 * - `/livez`: is the process alive? It always says yes. If it depended on the other nodes, the loss of the cluster's
 *   majority would make an orchestrator kill the remaining nodes too.
 * - `/startupz`: has the node read its stored data?
 * - `/readyz` and `/ready`: can the node serve requests? It can if all checks in `readiness` pass.
 * - `/health`: does the node know a leader, and is it not shutting down? The response is JSON, and lists the members.
 *
 * Normally the nodes of a cluster elect a leader, which orders the writes. But a node can instead keep its data in
 * PostgreSQL. Its `status.leader` is then set as long as the database responds, so the same checks work. Only their
 * wording differs: it says "database" instead of "leader".
 */
import { answer, type Route, type RouteCall, type Status, type JsonSchema } from '../../../engine/plugin.ts'
import { object } from './schemas.ts'

const TAG = 'Health'
const PROBE = Symbol('probe')

/**
 * Whether a route is one of `probeRoutes`, which carry the symbol `PROBE`. The tag "Health" cannot tell, because the
 * routes for the OpenAPI document and for the metrics have that tag too.
 */
export const isProbe = (route: Route): boolean => PROBE in route

/** The node's own state, which the probes check without a token. */
export interface NodeHealth {
  /** The node's status, or undefined while the node is still starting. Rejects if the node refuses calls. */
  status(): Promise<Status | undefined>
  /** Whether the node has begun to shut down. */
  readonly isDraining: boolean
}

interface Check {
  readonly name: string
  /**
   * A second name by which the query parameter `exclude` can skip the check. So `exclude=leader` also skips the check
   * `database`, and the same probe URL works with and without PostgreSQL.
   */
  readonly alias?: string
  readonly ok: boolean
  readonly text: string
}

const isOnPostgres = (status: Status | Error | undefined): boolean =>
  !(status instanceof Error) && status?.storage.kind === 'postgres'

/** Runs the checks of `/readyz`. `started` must come first, because `/startupz` uses only the first check. */
async function readiness(node: NodeHealth): Promise<Check[]> {
  const status = await node.status().catch((error: unknown) => error as Error)
  const checks = [
    { name: 'started', ok: status !== undefined, text: 'the log and the snapshot have been read' },
    { name: 'serving', ok: !node.isDraining, text: 'the node is not shutting down' },
  ]
  // The node refuses calls, including `status`. The remaining checks need the status, so they are left out.
  if (status instanceof Error) return [...checks, { name: 'open', ok: false, text: status.message }]
  // If the node is not ready, the text of the check `applied` ends with the reason, in the form "(readiness: lagging,
  // waits for …)". If no leader is known, no reason is added, because the failed check `leader` already gives it.
  const cause = status?.readiness === 'lagging' ? `, waits for ${status.waitsFor}` : ''
  const state =
    status?.ready === false && status.leader != null ? ` (readiness: ${status.readiness}${cause})` : ''
  return [
    ...checks,
    { name: 'open', ok: true, text: 'the node accepts calls' },
    isOnPostgres(status)
      ? { name: 'database', alias: 'leader', ok: status?.leader != null, text: 'the database responds' }
      : { name: 'leader', ok: status?.leader != null, text: 'a leader is known' },
    {
      name: 'applied',
      ok: status?.ready === true,
      text: `everything that was committed before the start has been applied${state}`,
    },
  ]
}

/**
 * Builds a probe's plain-text response, in the style of Kubernetes. The body is `ok`, or the names of the failed
 * checks. With `?verbose`, it has one line for each check, such as `[+] leader: a leader is known`. The checks that are
 * named in `?exclude=` are left out, and cannot fail the probe.
 */
function probeAnswer(checks: readonly Check[], { query }: RouteCall): unknown {
  const excluded = [query['exclude'] ?? []].flat().flatMap((names) => String(names).split(','))
  const included = checks.filter(
    ({ name, alias = name }) => !excluded.includes(name) && !excluded.includes(alias),
  )
  const failed = included.filter(({ ok }) => !ok)
  const status = failed.length === 0 ? 200 : 503
  const lines = included.map(({ name, ok, text }) => `[${ok ? '+' : '-'}] ${name}: ${text}\n`).join('')
  const short = failed.length === 0 ? 'ok\n' : `not ready: ${failed.map(({ name }) => name).join(', ')}\n`
  return text(status, query['verbose'] === true ? lines : short)
}

const text = (status: number, body: string) =>
  answer({
    status,
    headers: { 'cache-control': 'no-store', ...(status === 503 && { 'retry-after': '1' }) },
    raw: { type: 'text/plain; charset=utf-8', body },
  })

/**
 * Builds the response of `/health`. Unlike `/readyz`, it does not ask whether the node has caught up with the leader.
 */
async function health(node: NodeHealth, now: () => number): Promise<unknown> {
  const timestamp = new Date(now()).toISOString()
  const nodeStatus = await node.status().catch((error: unknown) => error as Error)
  const refusal = nodeStatus instanceof Error ? nodeStatus : undefined
  const { leader = null, members = [] } =
    nodeStatus === undefined || nodeStatus instanceof Error ? {} : nodeStatus
  const lacking = isOnPostgres(nodeStatus) ? 'no database' : 'no leader'
  const cluster = {
    status: refusal !== undefined ? 'takes no calls' : leader === null ? lacking : 'ok',
    nodes: members.map(({ name }) => name),
    leader,
  }
  const isHealthy = leader !== null && !node.isDraining
  const body = isHealthy
    ? { status: 'healthy', timestamp, service: 'concord-api', cluster }
    : { status: 'unhealthy', timestamp, service: 'concord-api', cluster, error: errorOf(refusal) }
  return answer({
    status: isHealthy ? 200 : 503,
    headers: { 'cache-control': 'no-store', ...(!isHealthy && { 'retry-after': '1' }) },
    raw: { type: 'application/json; charset=utf-8', body: JSON.stringify(body) },
  })
}

const errorOf = (refusal: (Error & { readonly code?: unknown }) | undefined): object =>
  refusal === undefined ? UNAVAILABLE : { code: refusal.code, message: refusal.message }

const UNAVAILABLE = { code: 'CLUSTER_UNAVAILABLE', message: 'Cluster not available' }

const probeQuery = object({
  verbose: { type: 'boolean', description: 'If true, the response has one line for each check.' },
  exclude: {
    type: ['string', 'array'],
    items: { type: 'string' },
    description:
      'The checks to skip. Separate them with commas, as in `leader,applied`, or repeat the parameter.',
  },
})

const healthSchema: JsonSchema = {
  type: 'object',
  required: ['status', 'timestamp', 'service', 'cluster'],
  properties: {
    status: { enum: ['healthy', 'unhealthy'] },
    timestamp: { type: 'string', format: 'date-time' },
    service: { const: 'concord-api' },
    cluster: { type: 'object' },
    error: { type: 'object' },
  },
}

/** @param now returns the wall clock in milliseconds since 1970, for the timestamp. */
export function probeRoutes(node: NodeHealth, now: () => number): readonly Route[] {
  const plain = { description: '`ok`.', raw: 'text/plain', schema: { type: 'string' } } as const
  const no = {
    description: 'Not ready, with the failed checks.',
    raw: 'text/plain',
    schema: { type: 'string' },
  } as const
  const probe = { method: 'GET', atRoot: true, tag: TAG, permission: 'public', query: probeQuery } as const
  const ready = async (call: RouteCall) => probeAnswer(await readiness(node), call)
  const started = async (call: RouteCall) => probeAnswer((await readiness(node)).slice(0, 1), call)
  const healthy = {
    method: 'GET',
    tag: TAG,
    permission: 'public',
    query: object({}),
    responses: {
      200: {
        description: 'A leader is known, or PostgreSQL responds.',
        raw: 'application/json',
        schema: healthSchema,
      },
      503: {
        description: 'No leader is known, PostgreSQL does not respond, or the node is shutting down.',
        raw: 'application/json',
        schema: healthSchema,
      },
    },
    handle: () => health(node, now),
  } as const
  return [
    {
      ...probe,
      path: '/livez',
      summary: 'Is the process alive?',
      responses: { 200: plain },
      examples: [{ summary: 'Alive' }],
      handle: () => text(200, 'ok\n'),
    },
    {
      ...probe,
      path: '/startupz',
      summary: 'Has the node read its log?',
      responses: { 200: plain, 503: no },
      examples: [{ summary: 'Started' }],
      handle: started,
    },
    {
      ...probe,
      path: '/readyz',
      summary: 'Is the node ready for requests?',
      responses: { 200: plain, 503: no },
      examples: [{ summary: 'Ready', query: { verbose: true } }],
      handle: ready,
    },
    {
      ...probe,
      path: '/ready',
      summary: 'The same as /readyz',
      responses: { 200: plain, 503: no },
      handle: ready,
    },
    // A route with `atRoot` is served at its plain path. Any other route is served below `/api/v1`.
    { ...healthy, path: '/health', atRoot: true, summary: 'The same as /api/v1/health' },
    { ...healthy, path: '/health', summary: 'Is the cluster healthy?', examples: [{ summary: 'Health' }] },
  ].map((route) => ({ ...route, [PROBE]: true }))
}
