/**
 * Selects the tracer provider. The OpenTelemetry API supports one per process. If the application has one, Concord
 * uses it and registers nothing. Otherwise it creates one from the config and the variables, which all nodes of the
 * process share, and which is shut down with the last of them. The context manager remains until the process ends,
 * because each additional `AsyncLocalStorage` would slow the process down.
 *
 * A provider that only variables ask for is not registered with the API: they may be meant for an SDK that the
 * application starts later, which could then not register its own.
 */
import type { Tracer } from '@opentelemetry/api'
import type { Context, Log } from '../../engine/plugin.ts'
import { loadChosen, spanExporters } from './exporter-choice.ts'
import type { Exporter, OtelConfig } from './options.ts'
import { createProvider, type OwnProvider } from './own-provider.ts'
import { loadSdk, type Api, type TracePackages } from './packages.ts'
import { SAMPLED } from './propagation.ts'
import type { Variables } from './variables.ts'

interface Shared extends OwnProvider {
  users: number
}

let shared: Shared | undefined

const OTHER_API_VERSION =
  'nothing is traced: another version of @opentelemetry/api is in use in this process, and the two cannot work together. Install a single version: npm ls @opentelemetry/api'

/** One node's use of the provider that was created here. */
export interface ProviderUse extends Pick<OwnProvider, 'sampling' | 'formats'> {
  /** With the last node, exports the remaining spans and shuts the provider down. */
  readonly release: () => Promise<void>
}

/** @returns undefined if Concord has no provider of its own. */
export async function providerFor(
  api: Api,
  config: OtelConfig,
  variables: Variables,
  ctx: Context,
): Promise<ProviderUse | undefined> {
  if (variables.isTrue('OTEL_SDK_DISABLED')) {
    ctx.log.info('OTEL_SDK_DISABLED is true: Concord exports no spans and no OpenTelemetry metrics')
    return undefined
  }
  const isOfApplication = shared === undefined && hasRegistered(api)
  // The application's SDK reads the variables, and may know more values.
  const chosen = isOfApplication ? [config.exporter ?? 'none'] : spanExporters(config, variables)
  warnOfUnused(config, chosen, ctx.log)
  if (shared === undefined) {
    const exporters = await loadChosen(isOfApplication ? [] : chosen, config.exporter, loadSdk, variables)
    const [packages] = exporters.values()
    if (packages === undefined) {
      const isTurnedOff = !isOfApplication && variables.text('OTEL_TRACES_EXPORTER')?.toLowerCase() === 'none'
      // The application may register its own provider after it has opened the store.
      if (!isTurnedOff) ctx.onReady(() => report(api, config, ctx.log))
      return undefined
    }
    const made = await createProvider(api, config, exporters, variables, ctx)
    if (config.exporter !== undefined && !api.trace.setGlobalTracerProvider(made.provider)) {
      await made.shutDown()
      ctx.log.warn(OTHER_API_VERSION)
      return undefined
    }
    ensureContextManager(api, packages)
    shared = { ...made, users: 0 }
  }
  const own = shared
  own.users++
  return { sampling: own.sampling, formats: own.formats, release: () => release(api, own) }
}

/** Otherwise a forgotten `exporter` would go unnoticed if the application has a provider. */
function warnOfUnused({ endpoint, headers }: OtelConfig, chosen: readonly Exporter[], log: Log): void {
  if (chosen.some((exporter) => exporter !== 'none' && exporter !== 'stdout')) return
  const unused = Object.entries({ endpoint, headers }).flatMap(([name, set]) =>
    set === undefined ? [] : [name],
  )
  if (unused.length === 0) return
  log.warn(`plugins.otel.exporter: '${chosen[0] ?? 'none'}' does not use: ${unused.join(', ')}`)
}

async function release(api: Api, own: Shared): Promise<void> {
  if (--own.users > 0) return
  shared = undefined
  // The application may have replaced this provider with its own.
  if (delegateOf(api) === own.provider) api.trace.disable()
  await own.shutDown()
}

/** The API returns a proxy for the provider, even if there is none. */
interface MaybeProxy {
  getDelegate?(): object
  getDelegateTracer?(name: string): object | undefined
}

/** Whether there is a provider for the spans of Concord. */
export const hasProvider = (api: Api): boolean => shared !== undefined || hasRegistered(api)

export type SpanSource = Pick<Tracer, 'startSpan'>

/**
 * Starts each span with the provider of that moment. A tracer of the API would not notice a provider that is registered
 * later through another copy of the API, and `require` and `import` load different copies of one installed package.
 */
export const spanSource = (api: Api, version: string): SpanSource => ({
  startSpan(name, options, context) {
    const provider = shared === undefined || hasRegistered(api) ? api.trace : shared.provider
    return provider.getTracer('concord-kv', version).startSpan(name, options, context)
  },
})

/** Whether a provider is registered that this copy of the API can use. */
function hasRegistered(api: Api): boolean {
  const provider = api.trace.getTracerProvider() as MaybeProxy
  return provider.getDelegateTracer === undefined || provider.getDelegateTracer('concord-kv') !== undefined
}

/** The name of the provider for this copy of the API; undefined if there is none. */
function providerOf(api: Api): string | undefined {
  return hasRegistered(api) ? delegateOf(api).constructor.name : undefined
}

function delegateOf(api: Api): object {
  const provider = api.trace.getTracerProvider() as MaybeProxy
  return provider.getDelegate?.() ?? provider
}

function report(api: Api, { exporter = 'none' }: OtelConfig, log: Log): void {
  const found = providerOf(api)
  if (found === undefined) {
    log.warn(
      'no tracer provider answers, so nothing is traced: register one for the same copy of @opentelemetry/api, or set plugins.otel.exporter',
    )
    return
  }
  const ignored = exporter === 'none' ? '' : `; plugins.otel.exporter: '${exporter}' is ignored`
  log.info({ provider: found }, `spans go to the tracer provider of the application${ignored}`)
}

/** Does nothing if the application has registered a context manager. */
function ensureContextManager(api: Api, { asyncHooks }: TracePackages): void {
  const key = api.createContextKey('concord.otel.probe')
  const probe = api.ROOT_CONTEXT.setValue(key, SAMPLED)
  const isKept = api.context.with(probe, () => api.context.active().getValue(key) === SAMPLED)
  if (!isKept) api.context.setGlobalContextManager(new asyncHooks.AsyncLocalStorageContextManager().enable())
}

let lastSetup: Promise<unknown> = Promise.resolve()

/**
 * The OpenTelemetry API supports one provider per process. Nodes that open at the same time therefore check for it
 * one after the other: the first one creates it, and the others find it.
 */
export function oneAtATime<T>(work: () => Promise<T>): Promise<T> {
  const done = lastSetup.then(work)
  lastSetup = done.catch(() => undefined)
  return done
}
