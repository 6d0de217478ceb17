/**
 * Decides where Concord's spans go. Spans are recorded by a "tracer provider", and a process can register only one
 * with the OpenTelemetry API. If the application has registered one, Concord uses it and registers nothing.
 *
 * Otherwise Concord creates its own provider, if the config or the `OTEL_*` environment variables select an exporter
 * (the object that sends spans to a receiver). All nodes of the process share that provider, and the last one to
 * close shuts it down.
 *
 * Concord registers its provider with the API only if the config names the exporter. If only the variables do,
 * Concord uses the provider without registering it. The variables may be meant for an SDK that the application starts
 * later, and that SDK could not register its provider if Concord had already registered one.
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
  /** The number of open nodes that use the provider. */
  users: number
}

/** Concord's own provider, if this process has one. */
let shared: Shared | undefined

const OTHER_API_VERSION =
  'nothing is traced: another version of @opentelemetry/api is in use in this process, and the two cannot work together. Install a single version: npm ls @opentelemetry/api'

/** One node's use of the provider that was created here. */
export interface ProviderUse extends Pick<OwnProvider, 'sampling' | 'formats'> {
  /** Call it when the node closes. The last such call exports the remaining spans and shuts the provider down. */
  readonly release: () => Promise<void>
}

/**
 * Called once by each node. Creates Concord's own provider if one is needed, or counts the node as a further user.
 *
 * @returns undefined if the node does not use a provider of Concord's.
 */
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
  const hasAppProvider = shared === undefined && hasRegistered(api)
  // If the application has a provider, leave the variables to its SDK. That SDK may know exporters that Concord does
  // not know, so reading the variables here could cause false warnings.
  const chosen = hasAppProvider ? [config.exporter ?? 'none'] : spanExporters(config, variables)
  warnOfUnused(config, chosen, ctx.log)
  if (shared === undefined) {
    const exporters = await loadChosen(hasAppProvider ? [] : chosen, config.exporter, loadSdk, variables)
    const [packages] = exporters.values()
    if (packages === undefined) {
      const isTurnedOff = !hasAppProvider && variables.text('OTEL_TRACES_EXPORTER')?.toLowerCase() === 'none'
      // Concord has no exporter to create. Log where the spans go, but only when the node is ready, because the
      // application may still register its own provider.
      if (!isTurnedOff) ctx.onReady(() => report(api, config, ctx.log))
      return undefined
    }
    const newProvider = await createProvider(api, config, exporters, variables, ctx)
    // No usable provider was registered above. If the API still refuses this one, the likely cause is that another
    // version of the API package has registered itself in the process.
    if (config.exporter !== undefined && !api.trace.setGlobalTracerProvider(newProvider.provider)) {
      await newProvider.shutDown()
      ctx.log.warn(OTHER_API_VERSION)
      return undefined
    }
    ensureContextManager(api, packages)
    shared = { ...newProvider, users: 0 }
  }
  const sharedProvider = shared
  sharedProvider.users++
  return {
    sampling: sharedProvider.sampling,
    formats: sharedProvider.formats,
    release: () => release(api, sharedProvider),
  }
}

/**
 * Warns if the config has `endpoint` or `headers`, but no chosen exporter uses them. The user may have forgotten to set
 * `exporter`, and would not notice, because the spans would still go to the application's provider, if it has one.
 */
function warnOfUnused({ endpoint, headers }: OtelConfig, chosen: readonly Exporter[], log: Log): void {
  if (chosen.some((exporter) => exporter !== 'none' && exporter !== 'stdout')) return
  const unused = Object.entries({ endpoint, headers }).flatMap(([name, set]) =>
    set === undefined ? [] : [name],
  )
  if (unused.length === 0) return
  log.warn(`plugins.otel.exporter: '${chosen[0] ?? 'none'}' does not use: ${unused.join(', ')}`)
}

async function release(api: Api, sharedProvider: Shared): Promise<void> {
  if (--sharedProvider.users > 0) return
  shared = undefined
  // Unregister the provider only if it is the registered one. The application may have replaced it with its own.
  if (delegateOf(api) === sharedProvider.provider) api.trace.disable()
  await sharedProvider.shutDown()
}

/**
 * What `getTracerProvider` returns. It is normally a proxy, even if no provider is registered. The real provider
 * behind the proxy is its "delegate". Without a delegate, `getDelegateTracer` returns undefined.
 */
interface MaybeProxy {
  getDelegate?(): object
  getDelegateTracer?(name: string): object | undefined
}

/** Whether there is a provider for the spans of Concord. */
export const hasProvider = (api: Api): boolean => shared !== undefined || hasRegistered(api)

export type SpanSource = Pick<Tracer, 'startSpan'>

/**
 * Returns an object that starts spans. Each span goes to the registered provider if there is one, and otherwise to
 * Concord's own.
 *
 * The provider is looked up for each span, because a cached tracer could miss a provider that is registered later. That
 * happens if the application loads the API package with `require` and Concord loads it with `import`, which gives two
 * copies of the package.
 */
export const spanSource = (api: Api, version: string): SpanSource => ({
  startSpan(name, options, context) {
    const provider = shared === undefined || hasRegistered(api) ? api.trace : shared.provider
    return provider.getTracer('concord-kv', version).startSpan(name, options, context)
  },
})

/** Whether a provider is registered and can be reached through the API package that Concord has loaded. */
function hasRegistered(api: Api): boolean {
  const provider = api.trace.getTracerProvider() as MaybeProxy
  return provider.getDelegateTracer === undefined || provider.getDelegateTracer('concord-kv') !== undefined
}

/** Returns the class name of the registered provider, or undefined if there is none that Concord can use. */
function providerOf(api: Api): string | undefined {
  return hasRegistered(api) ? delegateOf(api).constructor.name : undefined
}

function delegateOf(api: Api): object {
  const provider = api.trace.getTracerProvider() as MaybeProxy
  return provider.getDelegate?.() ?? provider
}

/** Logs which provider of the application gets the spans, or warns that there is none. */
function report(api: Api, { exporter = 'none' }: OtelConfig, log: Log): void {
  const providerName = providerOf(api)
  if (providerName === undefined) {
    log.warn(
      'no tracer provider answers, so nothing is traced: register one for the same copy of @opentelemetry/api, or set plugins.otel.exporter',
    )
    return
  }
  const ignored = exporter === 'none' ? '' : `; plugins.otel.exporter: '${exporter}' is ignored`
  log.info({ provider: providerName }, `spans go to the tracer provider of the application${ignored}`)
}

/**
 * Registers a context manager unless the process has one. A context manager keeps track of the current span across
 * asynchronous calls. To find out whether there is one, this function sets a test value and tries to read it back.
 *
 * The manager remains until the process ends. Creating a new one for each provider would add an `AsyncLocalStorage`
 * each time, and each would slow the process down.
 */
function ensureContextManager(api: Api, { asyncHooks }: TracePackages): void {
  const key = api.createContextKey('concord.otel.probe')
  const probe = api.ROOT_CONTEXT.setValue(key, SAMPLED)
  const isKept = api.context.with(probe, () => api.context.active().getValue(key) === SAMPLED)
  if (!isKept) api.context.setGlobalContextManager(new asyncHooks.AsyncLocalStorageContextManager().enable())
}

let lastSetup: Promise<unknown> = Promise.resolve()

/**
 * Runs `work` after all earlier calls have finished. Nodes set up their providers through it. Otherwise two nodes
 * that open at the same time could both find no provider, and both create one.
 */
export function oneAtATime<T>(work: () => Promise<T>): Promise<T> {
  const done = lastSetup.then(work)
  lastSetup = done.catch(() => undefined)
  return done
}
