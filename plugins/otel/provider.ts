/**
 * Selects the tracer provider. The OpenTelemetry API supports one per process. If the application has one, Concord
 * uses it and registers nothing. Otherwise it creates one from the config, which all nodes of the process share, and
 * which is shut down with the last of them. The context manager remains until the process ends, because each
 * additional `AsyncLocalStorage` would slow the process down.
 */
import type { Context, Log } from '../../core/plugin.ts'
import type { OtelConfig } from './options.ts'
import { createProvider, type OwnProvider } from './own-provider.ts'
import { loadSdk, type Api, type TracePackages } from './packages.ts'
import { SAMPLED } from './propagation.ts'

interface Shared extends OwnProvider {
  users: number
}

let shared: Shared | undefined

const OTHER_API_VERSION =
  'nothing is traced: another version of @opentelemetry/api is in use in this process, and the two cannot work together. Install a single version: npm ls @opentelemetry/api'

/** @returns a function that exports the remaining spans, and shuts down a provider that was created here. */
export async function providerFor(api: Api, config: OtelConfig, ctx: Context): Promise<() => Promise<void>> {
  warnOfUnused(config, ctx.log)
  const found = providerOf(api)
  if (shared === undefined && (found !== undefined || config.exporter === 'none')) {
    // The application may register its own provider after it has opened the store.
    ctx.onReady(() => report(api, config, ctx.log))
    return async () => undefined
  }
  if (shared === undefined) {
    const packages = await loadSdk(config.exporter)
    const made = await createProvider(api, config, packages, ctx)
    if (!api.trace.setGlobalTracerProvider(made.provider)) {
      await made.shutDown()
      ctx.log.warn(OTHER_API_VERSION)
      return async () => undefined
    }
    ensureContextManager(api, packages)
    shared = { ...made, users: 0 }
  }
  const own = shared
  own.users++
  return () => release(api, own)
}

/** Otherwise a forgotten `exporter` would go unnoticed if the application has a provider. */
function warnOfUnused({ exporter, endpoint, headers }: OtelConfig, log: Log): void {
  if (exporter !== 'none' && exporter !== 'stdout') return
  const unused = Object.entries({ endpoint, headers }).flatMap(([name, set]) =>
    set === undefined ? [] : [name],
  )
  if (unused.length === 0) return
  log.warn(`plugins.otel.exporter: '${exporter}' does not use: ${unused.join(', ')}`)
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

/** Whether this copy of the API has a provider. */
export function hasProvider(api: Api): boolean {
  const provider = api.trace.getTracerProvider() as MaybeProxy
  return provider.getDelegateTracer === undefined || provider.getDelegateTracer('concord-kv') !== undefined
}

/** The name of the provider for this copy of the API; undefined if there is none. */
function providerOf(api: Api): string | undefined {
  return hasProvider(api) ? delegateOf(api).constructor.name : undefined
}

function delegateOf(api: Api): object {
  const provider = api.trace.getTracerProvider() as MaybeProxy
  return provider.getDelegate?.() ?? provider
}

function report(api: Api, { exporter }: OtelConfig, log: Log): void {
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
