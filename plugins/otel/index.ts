/**
 * Distributed tracing: spans for each step of a call, from the HTTP request to the disks of the cluster, created
 * through `@opentelemetry/api`. The application's provider records and exports them, or one that is created from the
 * config.
 */
import { definePlugin, type Tracer } from '../../core/plugin.ts'
import type { OtelService } from './contract.ts'
import { conventionsFor } from './conventions.ts'
import { LogSpans } from './log-spans.ts'
import { meterProviderFor } from './meter-provider.ts'
import { recordMetrics, timed } from './metrics.ts'
import { options } from './options.ts'
import { loadApi } from './packages.ts'
import { withinTrace } from './propagation.ts'
import { oneAtATime, providerFor } from './provider.ts'
import { RequestSpans } from './requests.ts'
import { TraceSelection } from './selection.ts'
import { serviceOf } from './service.ts'
import { CallSpans } from './tracer.ts'

export type { OtelService, SpanAttributes, StartedSpan } from './contract.ts'

const VERSION = '1.0.0'

/** The plugin. `plugins.otel` turns it on by its name; applications need not import it. */
export const otel = definePlugin({
  name: 'otel',
  version: VERSION,
  apiVersion: 1,
  options,
  async setup(ctx, config): Promise<OtelService> {
    const api = await loadApi()
    ctx.onClose(await oneAtATime(() => providerFor(api, config, ctx)))
    const tracer = api.trace.getTracer('concord-kv', VERSION)
    const conventions = conventionsFor(config.keys, process.env['OTEL_SEMCONV_STABILITY_OPT_IN'])
    const node = { name: ctx.node.id }
    const selection = new TraceSelection(config, ctx.clock)
    const calls = new CallSpans(api, tracer, conventions, node, selection)
    const requests = new RequestSpans(api, tracer, conventions, node, selection)
    let request: Tracer['request'] = (start) => requests.startSpan(start)
    if (config.metrics) {
      ctx.onClose(await oneAtATime(() => meterProviderFor(api, config, ctx)))
      request = timed(request, recordMetrics(api, ctx, VERSION), ctx.clock)
    }
    ctx.telemetry.trace({
      call: calls.startSpan,
      request,
      within: (caller, work) => withinTrace(api, caller, work),
      logFields: calls.logFields,
    })
    new LogSpans(api, tracer, ctx.clock, node).listen(ctx)
    return serviceOf(api, tracer)
  },
})

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    otel: typeof otel
  }
}
