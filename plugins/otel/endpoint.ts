/** Converts the config and the variables to options of the SDK: the endpoint and headers of exporters, and the resource. */
import { randomUUID } from 'node:crypto'
import { validateHeaderName, validateHeaderValue } from 'node:http'
import type { Resource } from '@opentelemetry/resources'
import { ConcordError } from '../../engine/plugin.ts'
import type { Connections } from './connections.ts'
import type { Exporter, OtelConfig } from './options.ts'
import { loadGrpc, type TracePackages } from './packages.ts'
import { otlpSetting, parsePairs, type Signal, type Variables } from './variables.ts'

/**
 * Completes a URL such as `http://collector:4318`: OTLP over HTTP has a path for each signal, Zipkin has one path.
 *
 * @throws `CONFIG_INVALID` - `endpoint` is not a valid URL.
 */
export function urlFor(exporter: Exporter, endpoint: string, signal: Signal): string {
  const url = URL.parse(endpoint)
  if (url === null) {
    const text = `plugins.otel.endpoint: found ${JSON.stringify(endpoint)}, expected a URL such as http://collector:4318`
    throw new ConcordError('CONFIG_INVALID', text)
  }
  if (exporter === 'otlp-grpc') return endpoint
  const path = url.pathname.replace(/\/+$/, '')
  if (exporter === 'zipkin') url.pathname = path === '' ? '/api/v2/spans' : path
  else url.pathname = `${path.replace(/\/v1\/(?:traces|metrics)$/, '')}/v1/${signal}`
  return url.href
}

/** @throws `CONFIG_INVALID` - a header is invalid; the message has its name, but not its value. */
function checkHeaders(headers: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(headers)) {
    try {
      validateHeaderName(name)
      validateHeaderValue(name, value)
    } catch (error) {
      throw new ConcordError('CONFIG_INVALID', `plugins.otel.headers: ${(error as Error).message}`)
    }
  }
}

/** Checks a variable with an endpoint. That of gRPC may lack a scheme. */
function checkEndpoint(exporter: Exporter, name: string, variables: Variables): string | undefined {
  return variables.secret(name, 'a URL such as http://collector:4318', (text) => {
    const url = exporter === 'otlp-grpc' && !text.includes('://') ? `https://${text}` : text
    return /^(?:https?|unix):\/\//i.test(url) && URL.canParse(url) ? text : undefined
  })
}

/** Checks a variable with headers. gRPC allows fewer characters than HTTP. */
function checkHeaderPairs(exporter: Exporter, name: string, variables: Variables): void {
  const [names, values] =
    exporter === 'otlp-grpc'
      ? [/^[\w.-]+(?<!-bin)$/i, /^[ -~]*$/]
      : [/^[\w!#$%&'*+.^`|~-]+$/, /^[\t -~\x80-\xff]*$/]
  variables.secret(name, 'headers such as api-key=secret,team=shop', (text) =>
    parsePairs(text)?.every(([key, value]) => names.test(key) && values.test(value)) ? text : undefined,
  )
}

/**
 * Options of an OTLP exporter from the variables. The exporter reads its endpoint and headers itself, so these are
 * only checked here.
 */
function otlpOptions(
  exporter: Exporter,
  signal: Signal,
  connections: Connections,
  variables: Variables,
): object {
  const read = <T>(setting: string, reader: (name: string) => T | undefined): T | undefined =>
    otlpSetting(signal, setting, reader)
  read('ENDPOINT', (name) => checkEndpoint(exporter, name, variables))
  read('HEADERS', (name) => checkHeaderPairs(exporter, name, variables))
  read('INSECURE', (name) => variables.oneOf(name, ['true', 'false']))
  const file = (setting: string): Buffer | undefined => read(setting, (name) => variables.file(name))
  const certificates = { ca: file('CERTIFICATE'), cert: file('CLIENT_CERTIFICATE'), key: file('CLIENT_KEY') }
  return {
    timeoutMillis: read('TIMEOUT', (name) => variables.timeout(name)),
    compression: read('COMPRESSION', (name) => variables.oneOf(name, ['gzip', 'none'])),
    ...(exporter === 'otlp' && {
      httpAgentOptions: (protocol: string) => connections.agentFor(protocol, certificates),
    }),
  }
}

/**
 * Options for an exporter of spans or metrics. Create it within `variables.withoutIgnored`.
 *
 * @throws `CONFIG_INVALID` - `endpoint` is not a valid URL, or a header is invalid.
 */
export async function exportOptions(
  exporter: Exporter,
  { endpoint, headers }: Pick<OtelConfig, 'endpoint' | 'headers'>,
  signal: Signal,
  connections: Connections,
  variables: Variables,
): Promise<object> {
  const options = {
    ...(exporter === 'zipkin'
      ? { url: checkEndpoint(exporter, 'OTEL_EXPORTER_ZIPKIN_ENDPOINT', variables) }
      : otlpOptions(exporter, signal, connections, variables)),
    ...(endpoint !== undefined && { url: urlFor(exporter, endpoint, signal) }),
  }
  if (headers === undefined) return options
  checkHeaders(headers)
  if (exporter !== 'otlp-grpc') return { ...options, headers }
  const { Metadata } = await loadGrpc()
  const metadata = new Metadata()
  for (const [name, text] of Object.entries(headers)) metadata.set(name, text)
  return { ...options, metadata }
}

/**
 * The default of `service.instance.id`, by which a backend tells the writers of a metric apart. The nodes of a process share
 * their providers, and processes may share a `node.id`, so it is random, as the semantic conventions recommend.
 */
const INSTANCE_ID = randomUUID()

/** Resource attributes of spans and metrics: `service.name`, `service.instance.id`, and those in `OTEL_RESOURCE_ATTRIBUTES`. */
export function resourceOf(
  { defaultResource, resourceFromAttributes }: TracePackages['resources'],
  config: Pick<OtelConfig, 'serviceName'>,
  variables: Variables,
): Resource {
  const pairs = variables.parsed('OTEL_RESOURCE_ATTRIBUTES', 'pairs such as a=1,b=2', parsePairs) ?? []
  const attributes = Object.fromEntries(pairs)
  const name = config.serviceName ?? variables.text('OTEL_SERVICE_NAME') ?? attributes['service.name']
  const service = {
    'service.name': name || 'concord',
    'service.instance.id': attributes['service.instance.id'] || INSTANCE_ID,
  }
  return defaultResource().merge(resourceFromAttributes({ ...attributes, ...service }))
}
