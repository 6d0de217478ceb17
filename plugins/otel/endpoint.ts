/**
 * Works out where spans and metrics are sent, and how their sender is named. `exportOptions` builds the options for
 * an exporter, which is the object of the OpenTelemetry SDK that sends the data. `resourceOf` builds the "resource":
 * the attributes, such as `service.name`, that say which process the data comes from.
 *
 * Settings come from the config (`plugins.otel`) and from the standard `OTEL_*` environment variables. The config
 * wins. An invalid endpoint or header in the config is an error. An invalid variable only causes a warning: the
 * `Variables` object logs it, and remembers to hide that variable from the exporter.
 *
 * A "signal" is a kind of data, either `traces` or `metrics`. The exporters are `otlp` (OpenTelemetry's protocol over
 * HTTP), `otlp-grpc` (the same over gRPC) and `zipkin`.
 */
import { randomUUID } from 'node:crypto'
import { validateHeaderName, validateHeaderValue } from 'node:http'
import type { Resource } from '@opentelemetry/resources'
import { withoutCredentials } from '../../core/base/quote.ts'
import { ConcordError } from '../../engine/plugin.ts'
import type { Connections } from './connections.ts'
import type { Exporter, OtelConfig } from './options.ts'
import { loadGrpc, type TracePackages } from './packages.ts'
import { otlpSetting, parsePairs, type Signal, type Variables } from './variables.ts'

/**
 * Adds the path that the exporter needs to the configured endpoint.
 *
 * - `otlp` gets `/v1/traces` or `/v1/metrics`. If the endpoint already has one of these endings, the ending is
 *   replaced, so that the same endpoint works for both signals.
 * - `zipkin` gets `/api/v2/spans` if the URL has no path.
 * - `otlp-grpc` needs no path, so the endpoint stays as it is.
 *
 * @throws `CONFIG_INVALID` - `endpoint` is not a valid URL.
 */
export function urlFor(exporter: Exporter, endpoint: string, signal: Signal): string {
  const url = URL.parse(endpoint)
  if (url === null) {
    const text = `plugins.otel.endpoint: found ${JSON.stringify(withoutCredentials(endpoint))}, expected a URL such as http://collector:4318`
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
      // A variable such as `Authorization: Basic YWJj=` is split at its `=`, so the name may contain the value.
      const problem = (error as Error).message.replace(name, () => name.replace(/:.+/s, ':…'))
      throw new ConcordError('CONFIG_INVALID', `plugins.otel.headers: ${problem}`)
    }
  }
}

/**
 * Returns the URL in the variable `name`, or undefined if it is unset or invalid. For gRPC the URL may lack a scheme.
 * `variables.secret` warns of an invalid value without logging it, because it may contain a password.
 */
function checkEndpoint(exporter: Exporter, name: string, variables: Variables): string | undefined {
  return variables.secret(name, 'a URL such as http://collector:4318', (text) => {
    const url = exporter === 'otlp-grpc' && !text.includes('://') ? `https://${text}` : text
    return /^(?:https?|unix):\/\//i.test(url) && URL.canParse(url) ? text : undefined
  })
}

/**
 * Checks the `name=value` pairs of headers in the variable `name`. gRPC allows fewer characters than HTTP, and
 * reserves names that end in `-bin` for binary values.
 */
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
 * Builds the options of an OTLP exporter from the environment variables. The variables `…_ENDPOINT`, `…_HEADERS` and
 * `…_INSECURE` are only checked here, because the exporter reads them itself.
 */
function otlpOptions(
  exporter: Exporter,
  signal: Signal,
  connections: Connections,
  variables: Variables,
): object {
  // `read` tries the variable for this signal, such as `OTEL_EXPORTER_OTLP_TRACES_<setting>`, and then the general
  // `OTEL_EXPORTER_OTLP_<setting>`.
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
 * Returns the options for the constructor of an exporter of spans or metrics. Call that constructor within
 * `variables.withoutIgnored`, which hides the invalid variables. Otherwise the exporter would read them itself.
 *
 * @param connections records the sockets of an `otlp` exporter, so that they can be destroyed when the node closes.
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
 * The default of `service.instance.id`, by which a monitoring system tells apart the processes that send a metric. It
 * is random, as OpenTelemetry recommends. The node's id would not do: all nodes of a process export together, and
 * several processes may have the same `node.id`.
 */
const INSTANCE_ID = randomUUID()

/**
 * Builds the resource of spans and metrics. It has the attributes `service.name` and `service.instance.id`, and the
 * attributes that `OTEL_RESOURCE_ATTRIBUTES` lists.
 */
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
