/** The sampler of a provider that Concord creates: by `sampleRatio`, else by `OTEL_TRACES_SAMPLER`. */
import type { Sampler } from '@opentelemetry/sdk-trace'
import type { OtelConfig } from './options.ts'
import type { TracePackages } from './packages.ts'
import type { Variables } from './variables.ts'

/** Marks spans that the plugin itself has selected for recording. */
export const PRESELECTED = Symbol.for('concord.otel.decided')

export interface Sampling {
  /** The share of traces to record, from 0 to 1. */
  readonly ratio: number
  /** Whether the caller of a trace decides that it is recorded; otherwise the ratio applies to its traces, too. */
  readonly isParentBased: boolean
  /** True if `sampleRatio` is the ratio, which the plugin applies before it starts a span. */
  readonly isConfigured: boolean
}

const SAMPLERS = [
  'always_on',
  'always_off',
  'traceidratio',
  'parentbased_always_on',
  'parentbased_always_off',
  'parentbased_traceidratio',
] as const

export function samplingOf({ sampleRatio }: Pick<OtelConfig, 'sampleRatio'>, variables: Variables): Sampling {
  if (sampleRatio !== undefined) return { ratio: sampleRatio, isParentBased: true, isConfigured: true }
  const name = variables.oneOf('OTEL_TRACES_SAMPLER', SAMPLERS) ?? 'parentbased_always_on'
  const envRatio = name.endsWith('traceidratio') ? variables.ratio('OTEL_TRACES_SAMPLER_ARG') : undefined
  const ratio = name.endsWith('always_off') ? 0 : (envRatio ?? 1)
  return { ratio, isParentBased: name.startsWith('parentbased_'), isConfigured: false }
}

export function createSampler(
  sdk: TracePackages['sdk'],
  { ratio, isParentBased, isConfigured }: Sampling,
): Sampler {
  const byTraceId = new sdk.TraceIdRatioBasedSampler(ratio)
  if (!isParentBased) return byTraceId
  const root: Sampler = {
    shouldSample: (context, traceId) =>
      isConfigured && context.getValue(PRESELECTED) === true
        ? { decision: sdk.SamplingDecision.RECORD_AND_SAMPLED }
        : byTraceId.shouldSample(context, traceId),
    toString: () => `ConcordSampler{${ratio}}`,
  }
  return new sdk.ParentBasedSampler({ root })
}

/**
 * The limits of the plugin's own selection. A sampler from the variables drops its share after that selection, which
 * therefore passes more traces, so that `tracesPerSecond` of them remain on average.
 */
export function selectionLimits(
  { sampleRatio = 1, tracesPerSecond }: Pick<OtelConfig, 'sampleRatio' | 'tracesPerSecond'>,
  sampling: Sampling | undefined,
): { readonly sampleRatio: number; readonly tracesPerSecond: number } {
  const isSampledLater = sampling !== undefined && !sampling.isConfigured && sampling.ratio > 0
  return { sampleRatio, tracesPerSecond: isSampledLater ? tracesPerSecond / sampling.ratio : tracesPerSecond }
}
