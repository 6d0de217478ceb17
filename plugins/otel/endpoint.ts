/** Converts the config to options of the SDK: the endpoint and headers of exporters, and the resource. */
import { validateHeaderName, validateHeaderValue } from 'node:http'
import type { Resource, ResourceDetector } from '@opentelemetry/resources'
import { ConcordError } from '../../core/plugin.ts'
import type { Connections } from './connections.ts'
import type { Exporter, OtelConfig } from './options.ts'
import { loadGrpc, type TracePackages } from './packages.ts'

/**
 * Completes a URL such as `http://collector:4318`: OTLP over HTTP has a path for each signal, Zipkin has one path.
 *
 * @throws `CONFIG_INVALID` - `endpoint` is not a valid URL.
 */
export function urlFor(exporter: Exporter, endpoint: string, signal: 'traces' | 'metrics'): string {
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

/** If these variables name certificate files, the exporter must create its own agent. */
const hasCertificates = (): boolean =>
  Object.keys(process.env).some((name) =>
    /^OTEL_EXPORTER_OTLP_(?:.+_)?(?:CERTIFICATE|CLIENT_KEY)$/.test(name),
  )

/**
 * Options for exporters of spans and metrics. They read missing options from their own variables.
 *
 * @throws `CONFIG_INVALID` - `endpoint` is not a valid URL, or a header is invalid.
 */
export async function exportOptions(
  config: OtelConfig,
  signal: 'traces' | 'metrics',
  connections: Connections,
): Promise<object> {
  const { exporter, endpoint, headers } = config
  const options = {
    ...(endpoint !== undefined && { url: urlFor(exporter, endpoint, signal) }),
    ...(exporter === 'otlp' && !hasCertificates() && { httpAgentOptions: connections.agentFor }),
  }
  if (headers === undefined) return options
  checkHeaders(headers)
  if (exporter !== 'otlp-grpc') return { ...options, headers }
  const { Metadata } = await loadGrpc()
  const metadata = new Metadata()
  for (const [name, text] of Object.entries(headers)) metadata.set(name, text)
  return { ...options, metadata }
}

type Resources = Omit<TracePackages['resources'], 'resourceAttributesEnvDetector'> & {
  readonly resourceAttributesEnvDetector?: ResourceDetector
  /** Its name in version 2 of the package, which many applications have. */
  readonly envDetector?: ResourceDetector
}

/** Resource attributes of spans and metrics: `service.name`, and those in `OTEL_RESOURCE_ATTRIBUTES`. */
export function resourceOf(
  {
    defaultResource,
    detectResources,
    envDetector,
    resourceAttributesEnvDetector = envDetector,
    resourceFromAttributes,
  }: Resources,
  { serviceName = process.env['OTEL_SERVICE_NAME'] }: Pick<OtelConfig, 'serviceName'>,
): Resource {
  const detectors = resourceAttributesEnvDetector === undefined ? [] : [resourceAttributesEnvDetector]
  return defaultResource()
    .merge(resourceFromAttributes({ 'service.name': 'concord' }))
    .merge(detectResources({ detectors }))
    .merge(resourceFromAttributes(serviceName ? { 'service.name': serviceName } : {}))
}
