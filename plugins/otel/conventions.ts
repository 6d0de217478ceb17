/**
 * Builds the attributes of the spans for store calls and HTTP requests. Tracing tools recognise a database call or a
 * request by standard attribute names, which OpenTelemetry calls "semantic conventions". This file uses the current
 * standard names, and adds Concord's own under `concord.`.
 *
 * Some standard names have changed: for example, `db.system` became `db.system.name`. If the environment variable
 * `OTEL_SEMCONV_STABILITY_OPT_IN` contains `database/dup` or `http/dup`, spans get the old names as well, as in the
 * instrumentations of other libraries.
 *
 * Spans leave the process, so attributes never contain values of the store, tokens or error messages. They contain
 * keys only if `plugins.otel.keys` allows it.
 */
import { createHash } from 'node:crypto'
import type { Attributes } from '@opentelemetry/api'
import type { RequestStart, TelemetryEvents } from '../../engine/plugin.ts'
import type { OtelConfig } from './options.ts'

export interface Conventions {
  callAttributes(call: TelemetryEvents['call.finished']): Attributes
  requestAttributes(request: RequestStart): Attributes
  /** @param status the HTTP status, or undefined if the client disconnected before the response. */
  responseAttributes(status: number | undefined): Attributes
}

/**
 * @param keys whether a call's key is left out (`none`), recorded as its SHA-256 hash (`hash`), or recorded as it is
 *   (`plain`).
 * @param optIn value of `OTEL_SEMCONV_STABILITY_OPT_IN`.
 */
export function conventionsFor(keys: OtelConfig['keys'], optIn = ''): Conventions {
  const wanted = new Set(optIn.split(',').map((word) => word.trim()))
  const hasOldDatabase = wanted.has('database/dup')
  const hasOldHttp = wanted.has('http/dup')
  return {
    callAttributes: (call) => ({
      ...databaseAttributes(call),
      ...(hasOldDatabase && { 'db.system': 'concord', 'db.operation': operationName(call) }),
      ...concordAttributes(call, keys),
    }),
    requestAttributes: (request) => ({
      ...httpAttributes(request),
      ...(hasOldHttp && oldHttpAttributes(request)),
    }),
    responseAttributes: (status) =>
      status === undefined
        ? { 'error.type': 'aborted' }
        : {
            'http.response.status_code': status,
            ...(status >= 500 && { 'error.type': String(status) }),
            ...(hasOldHttp && { 'http.status_code': status }),
          },
  }
}

const MANY = /^(put|get|delete|touch)Many$/

/** The operation's name in the style of the conventions: `put` stays `put`, and `putMany` becomes `BATCH put`. */
export function operationName({ operation }: { readonly operation: string }): string {
  const [, one] = MANY.exec(operation) ?? []
  return one === undefined ? operation : `BATCH ${one}`
}

function databaseAttributes(call: TelemetryEvents['call.finished']): Attributes {
  const { code, keys } = call
  return {
    'db.system.name': 'concord',
    'db.operation.name': operationName(call),
    ...(Array.isArray(keys) && keys.length > 1 && { 'db.operation.batch.size': keys.length }),
    ...(code !== 'OK' && { 'db.response.status_code': code, 'error.type': code }),
  }
}

function concordAttributes(call: TelemetryEvents['call.finished'], allowed: OtelConfig['keys']): Attributes {
  const { operation, code, consistency, hasTtl, revision, records, keys } = call
  return {
    'concord.operation': operation,
    'concord.result': code === 'OK' ? 'ok' : 'error',
    ...(consistency !== undefined && { 'concord.consistency': consistency }),
    ...(hasTtl !== undefined && { 'concord.has_ttl': hasTtl }),
    ...(revision !== undefined && { 'concord.revision': revision }),
    ...(records !== undefined && { 'concord.records': records }),
    ...(typeof keys === 'string' && allowed !== 'none' && { 'concord.key': keyAs(allowed, keys) }),
  }
}

const keyAs = (allowed: 'hash' | 'plain', key: string): string =>
  allowed === 'plain' ? key : `sha256:${createHash('sha256').update(key).digest('hex')}`

/**
 * The standard attributes of a request. `url.path` gets the route's pattern instead of the real path, because the
 * real path may contain a key of the store.
 */
function httpAttributes({ method, route, scheme, headers, clientAddress, port }: RequestStart): Attributes {
  const agent = headers['user-agent']
  return {
    'http.request.method': method,
    'http.route': route,
    'url.scheme': scheme,
    'url.path': route,
    ...(typeof agent === 'string' && { 'user_agent.original': agent }),
    ...(clientAddress !== undefined && { 'client.address': clientAddress }),
    ...serverAttributes(scheme, headers['host'], port),
  }
}

/**
 * Returns the server's name and port as the client addressed them, taken from `Host`. `port`, on which the server
 * listens, is used only if `Host` is missing or invalid, because behind a proxy the client addresses another port.
 */
function serverAttributes(scheme: string, host: unknown, port: number | undefined): Attributes {
  const address = typeof host === 'string' ? URL.parse(`${scheme}://${host}`) : null
  if (address === null) return port === undefined ? {} : { 'server.port': port }
  const defaultPort = scheme === 'https' ? 443 : 80
  return { 'server.address': address.hostname, 'server.port': Number(address.port) || defaultPort }
}

function oldHttpAttributes({ method, route, scheme, headers, clientAddress }: RequestStart): Attributes {
  const agent = headers['user-agent']
  return {
    'http.method': method,
    'http.target': route,
    'http.scheme': scheme,
    ...(typeof agent === 'string' && { 'http.user_agent': agent }),
    ...(clientAddress !== undefined && { 'net.peer.ip': clientAddress }),
  }
}
