/** Chooses the exporters of each signal: by the config, else by the variables of OpenTelemetry. */
import type { Exporter, OtelConfig } from './options.ts'
import { otlpSetting, type Signal, type Variables } from './variables.ts'

/** The exporters for spans; none if the application's provider is to be used. */
export function spanExporters(config: OtelConfig, variables: Variables): Exporter[] {
  if (config.exporter !== undefined) return configured(config.exporter, config, 'traces', variables)
  const named = variables.listOf('OTEL_TRACES_EXPORTER', ['otlp', 'zipkin', 'console', 'none'])
  return fromVariables(named, 'traces', variables)
}

/** The exporters for metrics; none if the application's provider is to be used, or metrics are off. */
export function metricExporters(config: OtelConfig, variables: Variables): Exporter[] {
  const { exporter, metrics } = config
  const inVariable = () => variables.listOf('OTEL_METRICS_EXPORTER', ['otlp', 'console', 'none'])
  if (!(metrics ?? inVariable()?.some((name) => name !== 'none') ?? false)) return []
  return exporter === undefined || exporter === 'zipkin'
    ? fromVariables(inVariable(), 'metrics', variables)
    : configured(exporter, config, 'metrics', variables)
}

function configured(
  exporter: Exporter,
  config: OtelConfig,
  signal: Signal,
  variables: Variables,
): Exporter[] {
  if (exporter === 'none') return []
  // An endpoint in a variable has the protocol in a variable; a configured one has that of the config.
  return [exporter === 'otlp' && config.endpoint === undefined ? otlpByProtocol(signal, variables) : exporter]
}

function fromVariables(
  named: readonly ('otlp' | 'zipkin' | 'console' | 'none')[] | undefined,
  signal: Signal,
  variables: Variables,
): Exporter[] {
  // The specification's default is `otlp`. It applies only with an endpoint, so that `otel: true` alone sends nothing.
  const hasEndpoint = otlpSetting(signal, 'ENDPOINT', (name) => variables.text(name)) !== undefined
  return (named ?? (hasEndpoint ? (['otlp'] as const) : [])).flatMap((name): Exporter[] => {
    if (name === 'none') return []
    if (name === 'otlp') return [otlpByProtocol(signal, variables)]
    return [name === 'console' ? 'stdout' : name]
  })
}

function otlpByProtocol(signal: Signal, variables: Variables): Exporter {
  const protocol = otlpSetting(signal, 'PROTOCOL', (name) => variables.oneOf(name, ['http/protobuf', 'grpc']))
  return protocol === 'grpc' ? 'otlp-grpc' : 'otlp'
}

/**
 * Loads the packages of the chosen exporters. Variables are often set for all processes of a machine, so an exporter that
 * only they ask for is ignored with a warning if its packages are missing.
 *
 * @param inConfig the exporter that the config has for this signal.
 * @throws `PLUGIN_FAILED` - a package of that exporter is not installed.
 */
export async function loadChosen<P>(
  chosen: readonly Exporter[],
  inConfig: Exporter | undefined,
  load: (exporter: Exporter) => Promise<P>,
  variables: Variables,
): Promise<Map<Exporter, P>> {
  const loaded = new Map<Exporter, P>()
  for (const exporter of chosen) {
    try {
      loaded.set(exporter, await load(exporter))
    } catch (error) {
      if (exporter === inConfig) throw error
      variables.warn(`the exporter that OTEL_* variables select is ignored: ${(error as Error).message}`)
      if (inConfig !== undefined) loaded.set(inConfig, await load(inConfig))
    }
  }
  return loaded
}
